// Browsers keep a page in memory for the Back button in spite of `no-store`, and would show it after a sign-out.
addEventListener("pagehide", (event) => event.persisted && document.body.replaceChildren());
addEventListener("pageshow", (event) => event.persisted && location.reload());
// A second touch would repeat a form, or be rejected and hide that the first was accepted.
addEventListener("submit", (event) => {
  if (event.target.method !== "post") return;
  if (window.isSent) event.preventDefault();
  window.isSent = true;
  setTimeout(() => (window.isSent = false), 30000);
});
