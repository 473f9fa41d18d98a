"""Beside a healthy member, a script is rehearsed only if each of its commands is known to change no member."""

import pytest

from replace_etcd.kubernetes.objects import Container
from replace_etcd.kubernetes.pods import wrapper
from replace_etcd.replacement.drill.pods import why_unguarded

FILES = {
    "/start.sh": "#!/bin/sh\nexec etcd",
    "/start": "#!/usr/bin/env bash\n. /lib/join\nexec etcd",
    "/lib/join": "# see /start.sh\netcdctl member remove $id",
    "/loop.sh": "sh /loop.sh",
    "/join.py": "#!/usr/bin/python3\nexit",
    "/usr/bin/tini": "\x7fELF\0",
}


async def why(*command, mount=wrapper.NAME, path=f"{wrapper.DIRECTORY}/bin"):
    async def read(file):
        return FILES.get(file)

    fields = {"volumeMounts": [{"name": mount, "mountPath": "/a"}], "env": [{"name": "PATH", "value": path}]}
    return await why_unguarded(Container({"name": "a", "command": [*command], **fields}), read)


@pytest.mark.parametrize(
    "script",
    [
        "/start.sh",
        "sh /loop.sh",
        "# curl member remove\nexec etcd \\\n  --name=${POD_NAME} --data-dir=/$(POD_NAME)",
        'flags=(--log-level=info)\nflags+=(--name "a b")\nexec /usr/local/bin/etcd "${flags[@]}"',
        'if [ "${TLS:-no}" = yes ]; then exec etcd --a; fi\nme=$(hostname) n=$((1 + 2)); exec etcd',
        "(until etcdctl member list >/dev/null 2>&1; do sleep 1; done) & exec etcd",
        'sed "s/MEMBER/$POD_NAME/g" /template >/etcd.yaml; exec etcd --config-file /etcd.yaml',
    ],
)
async def test_a_script_is_rehearsed(script):
    assert await why("bash", "-ec", script) == ""


@pytest.mark.parametrize(
    ("script", "said"),
    [
        ("etcdctl $others \\\n member remove $id; etcd", "`member remove`"),
        ("/start", "`member remove`"),
        ("export PATH=/opt/tools:$PATH; etcdctl $verb; etcd", "`PATH=`"),
        ("/opt/tools/etcdctl $verb; etcd", "`/opt/tools/etcdctl`"),
        ("etcdctl() { rejoin; }; etcd", "`etcdctl()`"),
        ("alias etcdctl=other; etcd", "`alias`"),
        ("rejoin; etcd", "`rejoin`"),
        ("me=$(hostname) rejoin; etcd", "`rejoin`"),
        ('echo "$(echo `rejoin`)"; etcd', "`rejoin`"),
        ("echo $( (rejoin) ); etcd", "`rejoin`"),
        ("$ETCDCTL $verb; etcd", "`$ETCDCTL`"),
        ('eval "$JOIN"; etcd', "`eval`"),
        ("sh -c 'echo; rejoin'", "may change"),
        ("$(SCRIPT)", "may change"),
        ('source "$HOME/lib"; etcd', "$HOME/lib"),
        ("/join.py; etcd", "`/join.py`"),
        ("true && curl $url; etcd", "`curl`"),
        ("echo $request >/dev/tcp/etcd-0/2379", "/dev/tcp"),
    ],
)
async def test_a_script_is_left_out(script, said):
    assert said in await why("sh", "-c", script)


async def test_a_command_is_read_like_a_script():
    assert await why("sh", "/start.sh") == ""
    assert "`member remove`" in await why("sh", "-e", "/start")
    assert "`member add`" in await why("etcdctl", "member", "add")
    assert "/usr/bin/tini" in await why("/usr/bin/tini", "--", "/start.sh")
    assert "entrypoint" in await why()


async def test_a_container_without_the_wrapper_is_left_out():
    assert "another image or PATH" in await why("sh", "/start.sh", mount="data")
    assert "another image or PATH" in await why("sh", "/start.sh", path="/opt/tools")
