"""What a resumed run still has to do."""

import pytest

from replace_etcd.models.phase import Phase
from replace_etcd.models.plan import Resume
from workflows.replacement.todo import Todo, todo_after

EVERYTHING = Todo(remove=True, wipe=True, add=True)


@pytest.mark.parametrize(
    ("resume", "todo"),
    [
        (None, EVERYTHING),
        (Resume(step=Phase.PROTECTING, why=""), EVERYTHING),
        (Resume(step=Phase.CLEANING, why=""), Todo(wipe=True, add=True)),
        (Resume(step=Phase.ADDING, why="", new_member_id="b2"), Todo(protect_again=True, add=True)),
        (Resume(step=Phase.RESTORING, why="", new_member_id="b2"), Todo()),
        (Resume(step=Phase.RESTORING, why=""), Todo(add=True)),
    ],
)
def test_a_resumed_run_skips_what_the_preflight_found_done(resume, todo):
    assert todo_after(resume) == todo
