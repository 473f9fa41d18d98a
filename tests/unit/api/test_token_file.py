"""A token is valid only while the file has its line, and an invalid line locks out no other token."""

import os
import re
from pathlib import Path

import pytest

from replace_etcd.api import pagerduty
from replace_etcd.api.sessions import Sessions
from replace_etcd.api.tokens import BadTokens, Role, TokenFile, new_token

ANN_SECRET, ANN = new_token("ann", ["read", "start"])
BOB_SECRET, BOB = new_token("bob", ["read", "start"])


@pytest.fixture
def path(tmp_path):
    """A link to the file, as in the volume of a Secret."""
    (tmp_path / "data").write_text(f"{ANN.line}\n")
    (tmp_path / "tokens").symlink_to("data")
    return tmp_path / "tokens"


def writing(content):
    return lambda path: path.write_bytes(content if isinstance(content, bytes) else content.encode())


def with_same_size_and_time(path):
    before = path.stat()
    path.write_text(f"{BOB.line}\n")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.parametrize(
    ("change", "problem"),
    [
        (writing(""), "has no token"),
        (writing(f"# {ANN.line}\n"), "has no token"),
        (lambda path: path.unlink(), "No such file"),
        (lambda path: path.resolve().unlink(), "No such file"),
        (lambda path: (path.unlink(), path.mkdir()), "Is a directory"),
        (lambda path: (path.unlink(), path.symlink_to(path)), "symbolic links"),
        (writing(b"\xff\xfe\xfd"), "save the file as UTF-8"),
        (writing(BOB.line.encode("utf-16-le")), "save the file as UTF-8"),
        (writing(f"{BOB.line}\ncarl read\n"), "line 2: a line is NAME"),
        (writing(ANN.line.replace("start", "strat")), "line 1: 'strat' is not a role"),
        (writing(f"{BOB.line}\n{BOB.line}\n"), "^$"),
        (with_same_size_and_time, "^$"),
    ],
)
async def test_token_and_its_session_end_with_its_line_and_return_with_it(path, change, problem):
    file = TokenFile(path)
    sessions = Sessions(file, hours=1)
    cookie = await sessions.begin(ANN, ANN_SECRET)
    change(path)
    assert re.search(problem, file.problem or "")
    assert (await sessions.find(cookie), file.find(ANN_SECRET)) == (None, None)

    path.rmdir() if path.is_dir() else path.unlink(missing_ok=True)
    path.write_text(ANN.line)
    assert (file.find(ANN_SECRET), (await sessions.find(cookie)).token, file.problem) == (ANN, ANN, None)


@pytest.mark.parametrize("typo", [b"carl read", b"# caf\xe9", b"\0\0"])
async def test_beside_an_invalid_line_the_others_count_as_they_are_now(path, typo):
    running = TokenFile(path)
    sessions = Sessions(running, hours=1)
    cookie = await sessions.begin(ANN, ANN_SECRET)
    path.write_bytes(b"\n".join([typo, ANN.line.replace(",start", "").encode(), BOB.line.encode()]))
    assert (await sessions.find(cookie)).token.roles == {Role.READ}
    for file in (running, TokenFile(path)):
        assert file.find(ANN_SECRET).roles == {Role.READ}
        assert (file.find(BOB_SECRET), str(path) in file.problem) == (BOB, True)


def test_api_does_not_start_without_a_valid_token(path):
    path.write_text("ann read\n")
    with pytest.raises(BadTokens, match="line 1"):
        TokenFile(path)


def test_tokens_of_a_pipe_stay_valid():
    reading, writing_end = os.pipe()
    with open(reading), open(writing_end, "w") as pipe:
        pipe.write(ANN.line)
        pipe.close()
        assert TokenFile(Path(f"/dev/fd/{reading}")).find(ANN_SECRET) == ANN


def test_comment_is_no_secret_of_pagerduty(path):
    path.write_text("# PagerDuty\n#old\nnew\n")
    assert pagerduty.read_secrets(path) == ["new"]
    path.write_text("# PagerDuty\n")
    with pytest.raises(ValueError, match="has no PagerDuty secret"):
        pagerduty.read_secrets(path)
