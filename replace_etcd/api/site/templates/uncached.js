// Browsers keep a page in memory for the Back button in spite of `no-store`, and would show it after a sign-out.
addEventListener("pagehide", (event) => event.persisted && document.body.replaceChildren());
addEventListener("pageshow", (event) => event.persisted && location.reload());
