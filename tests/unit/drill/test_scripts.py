"""Beside a healthy member, a script is rehearsed only if the wrapper sees each change of the members in its text."""

import pytest

from replace_etcd.drill.scripts import why_unguarded
from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.pods import wrapper

FILES = {
    "/start.sh": "exec etcd",
    "/start": "#!/bin/sh\n. /lib/join\nexec etcd",
    "/lib/join": "# see /start.sh\n/opt/etcdctl member remove $id",
    "/loop.sh": "sh /loop.sh",
    "/usr/bin/tini": "\x7fELF\0",
}


async def why(*command, mount=wrapper.NAME):
    async def read(path):
        return FILES.get(path)

    mounts = [{"name": mount, "mountPath": "/a"}]
    return await why_unguarded(Container({"name": "a", "command": [*command], "volumeMounts": mounts}), read)


@pytest.mark.parametrize(
    "command",
    [
        ("sh", "/start.sh"),
        ("/loop.sh",),
        ("bash", "-ec", "# curl member/remove\nexec etcd"),
        ("bash", "-ec", 'if etcdctl $others \\\n member remove "$(etcdctl member list)"; then etcd; fi'),
        ("sh", "-c", "out=$(ETCDCTL_API=3 etcdctl member add a); echo member added; /start.sh"),
    ],
)
async def test_a_script_is_rehearsed(command):
    assert await why(*command) == ""


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ((), "entrypoint"),
        (("/start",), "`member remove`"),
        (("sh", "-e", "/start"), "`member remove`"),
        (("/usr/bin/tini", "--", "/start.sh"), "/usr/bin/tini, which was not read"),
        (("sh", "-c", 'source "$HOME/lib"; etcd'), "not read"),
        (("sh", "-c", "python3 join.py; etcd"), "join.py, which was not read"),
        (
            ("sh", "-c", "etcdctl member list && /usr/bin/curl $url/v3/cluster/member/remove"),
            "`member/remove`",
        ),
        (("sh", "-c", "wget --method DELETE $url/v2/members/$id"), "`v2/members`"),
        (("sh", "-c", "kubectl exec etcd-0 -- etcdctl member remove $id"), "`member remove`"),
        (("sh", "-c", "grpcurl $url etcdserverpb.Cluster/MemberRemove"), "`MemberRemove`"),
        (("sh", "-c", "python3 -c 'client.remove_member(id)'"), "`remove_member`"),
    ],
)
async def test_a_script_is_left_out(command, said):
    assert said in await why(*command)


async def test_a_container_without_the_wrapper_is_left_out():
    assert "another image" in await why("sh", "/start.sh", mount="data")
