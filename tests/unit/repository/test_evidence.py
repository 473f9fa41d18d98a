"""The commands in the table of the evidence name tests, modules and goals that exist."""

import re

import pytest

from tests.support.repository.documents import ROOT, page, quoted, rows

COMMANDS = [command for row in rows(page("contributors/evidence")) for command in quoted(row[-1])]


@pytest.mark.parametrize("command", COMMANDS)
def test_command_exists(command):
    match command.split():
        case ["pytest", *paths]:
            assert [path for path in paths if not (ROOT / path).exists()] == []
        case ["python", "-m", module, *_]:
            path = ROOT / module.replace(".", "/")
            assert path.with_suffix(".py").is_file() or (path / "__main__.py").is_file()
        case ["make", goal]:
            assert re.search(rf"^{goal}:", (ROOT / "Makefile").read_text(), re.MULTILINE)
        case _:
            pytest.fail("not a command of pytest, python or make")
