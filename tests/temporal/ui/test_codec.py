"""The Web UI shows decrypted payloads only to a browser that is signed in to the API's codec server."""

import json

import pytest
from playwright.async_api import expect

from replace_etcd.api import tokens
from tests.support.clients.api_process import serving
from tests.support.clients.browser import follow
from tests.support.clients.terminal import client, user_cluster
from tests.support.clients.web_ui import web_ui
from tests.support.temporal.encryption import encrypting, line

__all__ = ["client", "user_cluster"]


@pytest.mark.tier("all")
@pytest.mark.needs("chromium")
@pytest.mark.timeout(600)
async def test_web_ui_decrypts_for_a_signed_in_browser(server, client, user_cluster, tmp_path):
    """As docs/team/temporal.md says: the browser signs in to the API first."""
    (tmp_path / "keys").write_text(line("one"))
    secret, token = tokens.new_token("operator", ["read", "decrypt"])
    tokens.add(tmp_path / "tokens", token)
    run = await encrypting(client, tmp_path / "keys").start_workflow(
        "ReplaceEtcdReplica", {"reason": "a broken disk"}, id=f"plan-etcd.{user_cluster}", task_queue="nobody"
    )
    environment = {
        "TEMPORAL_ADDRESS": server.address,
        "REPLACE_ETCD_AUDIT": f"sqlite:///{tmp_path / 'audit.db'}",
        "REPLACE_ETCD_ENCRYPTION_KEYS_FILE": str(tmp_path / "keys"),
        "REPLACE_ETCD_API_TOKENS_FILE": str(tmp_path / "tokens"),
        "REPLACE_ETCD_API_LISTEN": "127.0.0.1:0",
        "REPLACE_ETCD_API_WEB_UI_ORIGINS": server.ui,
    }
    async with serving(environment) as process, web_ui(server.ui) as ui:
        chosen = {
            "endpoint": f"{process.url}/v1/codec",
            "includeCredentials": True,
            "overrideRemoteCodecConfiguration": True,
        }
        lines = [
            f"localStorage.setItem({json.dumps(name)}, {json.dumps(json.dumps(value))})"
            for name, value in chosen.items()
        ]
        await ui.page.add_init_script(";".join(lines))
        page = f"{server.ui}/namespaces/default/workflows/{run.id}"
        async with ui.page.expect_response("**/v1/codec/decode*") as refused:
            await ui.page.goto(page, wait_until="domcontentloaded")
        assert (await refused.value).status == 401
        await follow(ui.page, f"{process.url}/replacements", secret)
        async with ui.page.expect_response("**/v1/codec/decode*") as answered:
            await ui.page.goto(page, wait_until="domcontentloaded")
        assert (await answered.value).status == 200
        await expect(ui.page.get_by_text("a broken disk").first).to_be_visible()
    await run.terminate()
