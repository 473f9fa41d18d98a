"""`replace-etcd drill` prints the plan, the obstacles and what was not tried, and exits with 0 or 3."""

from replace_etcd.models.drill import Drilled, DrilledMember
from replace_etcd.models.plan import Check
from tests.support.clients.terminal import working
from tests.support.scripted.script import PLAN

MEMBER = DrilledMember(replica="kube-etcd-1", plan=PLAN)


async def test_a_drill_that_passes_prints_the_plan_and_what_it_has_not_tried(client, terminal, script):
    script.answers["drill"] = Drilled(members=[MEMBER], not_tried=["the wipe"])
    async with working(client, script):
        answer = await terminal("drill", "--user-cluster", "uc", "--replica", "kube-etcd-1")
    assert answer.code == 0, answer.err
    assert "remove member" in answer.out
    assert "not tried  the wipe" in answer.out
    assert script.inputs["drill"]["replica"] == "kube-etcd-1"


async def test_an_obstacle_is_printed_with_its_remedy(client, terminal, script):
    script.answers["drill"] = Drilled(obstacles=[Check.refuse("image", "it cannot be pulled", "copy it")])
    async with working(client, script):
        people = await terminal("drill", "--user-cluster", "uc")
        programs = await terminal("drill", "--user-cluster", "uc", "--json")
    assert (people.code, programs.code, programs.json["outcome"]) == (3, 3, "failed")
    assert "it cannot be pulled" in people.out
    assert "Copy it." in people.out
