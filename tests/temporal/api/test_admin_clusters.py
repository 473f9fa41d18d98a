"""One API for two admin clusters, each with a user cluster of the same name; no worker picks up the runs."""

import hashlib
import hmac
import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import httpx
import pytest

from lab.temporal_server import TemporalServer
from tests.support.clients.api import Api, Apis
from tests.support.clients.api_process import serving

pytestmark = pytest.mark.tier("ci")

STARTS = "/v1/replacements"
ALERTS = "/v1/webhooks/alertmanager"
INCIDENTS = "/v1/webhooks/pagerduty"
QUEUES = {"berlin": "replace-etcd.berlin", "paris": "replace-etcd.paris"}


@pytest.fixture
def both(apis: Apis) -> Api:
    return apis.one(admin_clusters=QUEUES)


async def test_same_request_to_two_admin_clusters_starts_two_runs(both: Api, user_cluster: str) -> None:
    ids = {}
    for key in ({}, {"Idempotency-Key": "once"}):
        for name in QUEUES:
            body = {"user_cluster": user_cluster, "admin_cluster": name, "incident": "INC-7", "dry_run": True}
            first, again = [(await both.post(STARTS, body, **key)).json() for _ in range(2)]
            assert first["workflow_id"].startswith(f"plan-etcd.{name}.{user_cluster}."), first
            assert (first["id"], again["repeated"]) == (again["id"], True)
            ids[name, *key] = first["id"]
    assert len(set(ids.values())) == 4
    run = both.services.client.get_workflow_handle(first["workflow_id"])
    assert (await run.describe()).task_queue == "replace-etcd.paris"

    listed = (await both.get(f"{STARTS}?admin_cluster=berlin&plans=true")).json()["items"]
    assert {run["run_id"] for run in listed} == {ids["berlin",], ids["berlin", "Idempotency-Key"]}
    assert {run["admin_cluster"] for run in listed} == {"berlin"}
    assert len((await both.get(f"{STARTS}?plans=true")).json()["items"]) == 4
    page = (await both.get("/replacements?admin_cluster=berlin&plans=true")).text
    assert f"{user_cluster} (berlin)" in page
    assert "<option selected>berlin</option>" in page


async def test_user_cluster_is_resolved_in_the_named_admin_cluster(apis: Apis, user_cluster: str) -> None:
    api = apis.one(admin_clusters=QUEUES, default="berlin", answer_seconds=0.1)
    begun = {
        name: (await api.post(STARTS, {"user_cluster": user_cluster, **where})).json()["id"]
        for name, where in {"berlin": {}, "paris": {"admin_cluster": "paris"}}.items()
    }
    for path, name in {
        f"{STARTS}/{user_cluster}": "berlin",
        f"{STARTS}/{user_cluster}?admin_cluster=paris": "paris",
        f"{STARTS}/replace-etcd.paris.{user_cluster}": "paris",
        f"{STARTS}/{begun['paris']}": "paris",
    }.items():
        seen = (await api.get(path)).json()
        assert (seen["id"], seen["admin_cluster"]) == (begun[name], name)
    refused = await api.post(f"{STARTS}/{user_cluster}/approve?admin_cluster=paris")
    assert (refused.status_code, refused.json()["type"]) == (403, "urn:replace-etcd:four-eyes")
    (_, rejected) = await api.audit(begun["paris"])
    assert (rejected.kind, rejected.admin_cluster) == ("rejected", "paris")


async def test_unknown_admin_cluster_is_refused_with_the_known_names(
    both: Api, api: Api, user_cluster: str
) -> None:
    body = {"user_cluster": user_cluster}
    for answer, why in (
        (
            await both.post(STARTS, body | {"admin_cluster": "rome"}),
            "rome is not a cluster of this API",
        ),
        (await both.post(STARTS, body), "name the cluster"),
        (await both.get(f"{STARTS}?admin_cluster=rome"), "rome is not"),
        (await both.post(f"{STARTS}/{user_cluster}/abort?admin_cluster=rome"), "rome is not"),
        (await both.get("/v1/etcd-clusters"), "name the cluster"),
    ):
        assert answer.status_code == 422, answer.text
        assert why in answer.json()["detail"]
        assert "known are berlin, paris" in answer.json()["detail"]
    nameless = await api.post(STARTS, body | {"admin_cluster": "berlin"})
    assert (nameless.status_code, "REPLACE_ETCD_API_ADMIN_CLUSTERS" in nameless.text) == (422, True)


def alert(user_cluster: str, **labels: str) -> dict[str, Any]:
    """An alert without a fingerprint, so that its labels are its identity."""
    labels = {"alertname": "etcdMembersDown", "namespace": user_cluster, "job": "kube-etcd", **labels}
    return {"status": "firing", "labels": labels, "startsAt": "2026-12-01T08:00:00Z", "fingerprint": "1"}


async def test_alert_starts_a_plan_in_the_admin_cluster_of_its_label(
    both: Api, apis: Apis, user_cluster: str
) -> None:
    names = ("berlin", "paris", "rome", "")
    group = {"version": "4", "alerts": [alert(user_cluster, admin_cluster=name) for name in names]}
    acted, again = [(await both.post(ALERTS, group, "monitoring")).json()["alerts"] for _ in range(2)]
    assert [answer["result"] for answer in acted] == ["started", "started", "ignored", "ignored"]
    assert [answer["result"] for answer in again] == ["repeated", "repeated", "ignored", "ignored"]
    assert "rome is not a cluster" in acted[2]["detail"]
    for name, answer in zip(names, acted[:2], strict=False):
        (requested,) = await both.audit(answer["replacement"])
        assert requested.workflow_id.startswith(f"plan-etcd.{name}.{user_cluster}.")

    nameless = apis.one()
    (started,) = (await nameless.post(ALERTS, {**group, "alerts": group["alerts"][:1]}, "monitoring")).json()[
        "alerts"
    ]
    (requested,) = await nameless.audit(started["replacement"])
    assert requested.workflow_id.startswith(f"plan-etcd.{user_cluster}.")
    for path in ("", "/audit"):
        assert "admin_cluster" not in (await nameless.get(f"{STARTS}/{started['replacement']}{path}")).text


@pytest.mark.parametrize(
    ("title", "name"),
    [
        ("[FIRING:2] etcdMembersDown paris {} (kube-etcd critical)", "paris"),
        ("[FIRING:1] etcdMembersDown {} (paris kube-etcd critical)", "paris"),
        ("kube-etcd-1 of {} is down in paris", "berlin"),
    ],
)
async def test_pagerduty_incident_names_the_admin_cluster_in_its_title(
    apis: Apis, tmp_path: Path, user_cluster: str, title: str, name: str
) -> None:
    """This works for Alertmanager's titles; another title needs a group in the setting `pagerduty_title`."""
    (tmp_path / "secrets").write_text("secret")
    api = apis.one(admin_clusters=QUEUES, default="berlin", pagerduty_secrets_file=tmp_path / "secrets")
    incident = {"id": user_cluster, "title": title.format(user_cluster)}
    event = {"id": "1", "event_type": "incident.triggered", "occurred_at": datetime.now(UTC).isoformat()}
    body = json.dumps({"event": event | {"data": incident}}).encode()
    signature = f"v1={hmac.new(b'secret', body, hashlib.sha256).hexdigest()}"
    headers = {"X-PagerDuty-Signature": signature, "Content-Type": "application/json"}
    async with api.by(None, **headers) as http:
        answer = await http.post(INCIDENTS, content=body)
    assert answer.json()["result"] == "started", answer.text
    (requested,) = await api.audit(answer.json()["replacement"])
    assert requested.workflow_id.startswith(f"plan-etcd.{name}.{user_cluster}.")


@pytest.mark.tier("all")
async def test_server_serves_the_admin_clusters_of_its_settings(apis: Apis, server: TemporalServer) -> None:
    """The admin cluster in the worker's settings is the default."""
    environment = {
        "TEMPORAL_ADDRESS": server.address,
        "REPLACE_ETCD_AUDIT": apis.audit,
        "REPLACE_ETCD_ADMIN_CLUSTER": "berlin",
        "REPLACE_ETCD_API_ADMIN_CLUSTERS": "paris, rome",
        "REPLACE_ETCD_API_LISTEN": "127.0.0.1:0",
        "REPLACE_ETCD_API_TOKENS_FILE": str(apis.tokens_file),
    }
    async with serving(environment) as process, httpx.AsyncClient(base_url=process.url) as http:
        ready = await http.get("/readyz")
        http.headers["Authorization"] = f"Bearer {apis.secrets['ann']}"
        started = await http.post(STARTS, json={"user_cluster": "one", "dry_run": True})
    assert ready.status_code == 503
    for name in ("berlin", "paris", "rome"):
        assert f"no worker polls the task queue replace-etcd.{name};" in ready.json()["worker"]
    assert started.json()["workflow_id"].startswith("plan-etcd.berlin.one.")
