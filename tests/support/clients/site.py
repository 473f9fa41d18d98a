"""Uses the API's pages over HTTP as a browser without JavaScript does, with scripted steps and a real audit."""

import re
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from html.parser import HTMLParser

import httpx
import pytest

from replace_etcd.api import etcd_cluster_routes
from replace_etcd.audit.store import AuditStore
from replace_etcd.models.etcd_diagnosis import Cure, EtcdDiagnosis
from replace_etcd.models.plan import Check, Verdict
from replace_etcd.models.steps import PreflightResult
from replace_etcd.models.survey import SurveyResult
from tests.support.clients.api import Api, standing
from tests.support.scripted.script import PLAN, TARGET, Script
from tests.support.waiting import until

BROWSER = {"Accept": "text/html,application/xhtml+xml,*/*;q=0.8", "Sec-Fetch-Site": "same-origin"}
DIAGNOSIS = "kube-etcd-1 crashes: its write-ahead log is damaged. A replacement cures this."
WARNING = Check(name="snapshot", verdict=Verdict.WARN, evidence="no snapshot will be taken")
PASSED = [
    Check(name=f"check {number}", verdict=Verdict.OK, evidence="as it should be") for number in range(58)
]


class AuditedScript(Script):
    """A script whose audit events reach the database of the API, and whose plan is as long as a real one."""

    def __init__(self, store: AuditStore) -> None:
        super().__init__()
        self.store = store
        self.answers["survey_etcd"] = SurveyResult(seen=9, healthy=9)
        self.plans()

    def plans(self, *, diagnosis: str = DIAGNOSIS, checks=(WARNING, *PASSED), **target) -> None:
        """Set the result of the preflight; `target` are the fields that differ from the usual target."""
        plan = {
            "diagnosis": EtcdDiagnosis(cure=Cure.REPLACE, summary=diagnosis),
            "checks": list(checks),
            "target": TARGET.model_copy(update=target),
        }
        self.answers["preflight"] = PreflightResult(plan=PLAN.model_copy(update=plan))

    def _hear(self, name, input):
        result = super()._hear(name, input)
        self.store.append(self.events)
        return result


@pytest.fixture
def script(tmp_path, monkeypatch) -> Iterator[AuditedScript]:
    # Equal surveys share one workflow, and an earlier test may have left its survey without a worker.
    monkeypatch.setattr(etcd_cluster_routes, "ID_PREFIX", f"survey-etcd.{uuid.uuid4().hex}.")
    store = AuditStore.open(f"sqlite:///{tmp_path / 'audit.db'}")
    yield AuditedScript(store)
    store.close()


async def started(api: Api, user_cluster: str, state: dict, route: str = "replacements", **fields) -> str:
    """Let ann start a run, and return the path of its page once its state is as wanted."""
    answer = await api.post(f"/v1/{route}", {"user_cluster": user_cluster, **fields})
    assert answer.status_code == 202, answer.text
    await standing(api, answer.json()["id"], **state)
    return f"/replacements/{answer.json()['id']}"


async def awaiting_approval(api: Api, user_cluster: str, **fields) -> str:
    """Let ann start a replacement that waits for approval."""
    return await started(api, user_cluster, {"waiting_for": "approval"}, require_approval=True, **fields)


@dataclass
class Button:
    """A button, with the hidden fields of its form and its own value."""

    action: str
    fields: dict[str, str]
    is_enabled: bool


@dataclass
class Shown(HTMLParser):
    """A page: its text, and its buttons and links by their labels."""

    response: httpx.Response
    buttons: dict[str, Button] = field(default_factory=dict)
    links: dict[str, str] = field(default_factory=dict)
    text: str = ""

    def __post_init__(self) -> None:
        super().__init__()
        self.status, self.path = self.response.status_code, self.response.url.raw_path.decode()
        self._action, self._hidden, self._open, self._from = "", {}, {}, 0
        self.feed(re.sub(r"<(style|script|title)\b.*?</\1>", "", self.response.text, flags=re.DOTALL))
        self.text = " ".join(self.text.split())

    def handle_starttag(self, tag, attrs) -> None:
        attributes = dict(attrs)
        if tag == "form":
            self._action, self._hidden = attributes["action"], {}
        elif attributes.get("type") == "hidden":
            self._hidden[attributes["name"]] = attributes["value"]
        elif tag in ("button", "a"):
            self._open, self._from = attributes, len(self.text)

    def handle_data(self, data) -> None:
        self.text += data

    def handle_endtag(self, tag) -> None:
        label, attributes = " ".join(self.text[self._from :].split()), self._open
        if tag == "a":
            self.links[label] = attributes["href"]
        elif tag == "button" and label:
            own = {attributes["name"]: attributes["value"]} if "name" in attributes else {}
            self.buttons[label] = Button(self._action, self._hidden | own, "disabled" not in attributes)

    @property
    def offers(self) -> set[str]:
        """The labels of the buttons that can be pressed."""
        return {label for label, button in self.buttons.items() if button.is_enabled} - {"Sign out"}


class Visitor:
    """One person's browser."""

    def __init__(self, api: Api) -> None:
        self.http = api.by(None, **BROWSER)
        self.http.follow_redirects = True

    async def open(self, path: str) -> Shown:
        """Open a page."""
        return Shown(await self.http.get(path))

    async def sees(self, path: str, words: str) -> Shown:
        """Reload a page until it has these words."""
        seen = []

        async def has_them():
            seen.append(await self.open(path))
            return words in seen[-1].text

        try:
            await until(has_them, within=120)
        except TimeoutError:
            raise AssertionError(f"{words!r} is not in: {seen[-1].text}") from None
        return seen[-1]

    async def press(self, page: Shown, label: str, headers: dict | None = None, **typed: str) -> Shown:
        """Send the form of a button, even if the button is disabled."""
        button = page.buttons[label]
        return Shown(await self.http.post(button.action, data=button.fields | typed, headers=headers))


async def signed_in(api: Api, name: str) -> Visitor:
    """The browser of a person who has signed in."""
    visitor = Visitor(api)
    answer = await visitor.http.post("/login", data={"token": api.secrets[name]}, follow_redirects=False)
    assert answer.status_code == 303, answer.text
    return visitor
