"""With encrypted payloads in Temporal, commands work as usual with the keys, and print one error without them."""

import asyncio
import json

import pytest

from replace_etcd.temporal import replacements
from replace_etcd.temporal.encryption import SETTING
from tests.support.clients.terminal import until_it_said_something, working
from tests.support.temporal.encryption import encrypting, line


@pytest.mark.tier("ci")
async def test_commands_work_with_the_keys_and_name_a_missing_key(
    client, terminal, script, user_cluster, tmp_path
):
    keys = tmp_path / "keys"
    keys.write_text(line("2026-01"))
    key = {SETTING: str(keys)}
    client = encrypting(client, keys)
    begun = script.block("drain_node", saying="1 of 3 pods gone")
    async with working(client, script):
        asked = await terminal("start", "--user-cluster", user_cluster, "--require-approval", **key)
        assert (asked.code, asked.err) == (0, "")
        without = await terminal("watch", user_cluster)
        approved = await terminal("approve", user_cluster, "--by", "ann", **key)
        assert (approved.code, approved.err) == (0, "")
        await asyncio.wait_for(begun.wait(), 60)
        run = replacements.handle(client, f"replace-etcd.{user_cluster}", None)
        await until_it_said_something(run)
        assert "1 of 3 pods gone" in (await terminal("status", user_cluster, **key)).out
        script.release("drain_node")
        ended = await terminal("watch", user_cluster, "--json", **key)
    assert (ended.code, json.loads(ended.out)["outcome"]) == (0, "replaced")
    assert without.code == 2
    assert without.err.startswith("replace-etcd: Temporal's data is encrypted with the key 2026-01, which")
    assert without.err.count("\n") == 1
