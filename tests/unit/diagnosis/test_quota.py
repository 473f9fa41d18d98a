"""The quota is read from the running members, and a value that cannot be read is not replaced."""

import pytest

from replace_etcd.diagnosis.observation.value import MajorityView
from replace_etcd.diagnosis.repair.alarms import repair_of_space
from replace_etcd.etcd.etcdctl import Alarm
from replace_etcd.kubernetes.shapes.template_edits import diff_of
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import Installed, serves

GIB = 2**30
FLAG, VARIABLE = "--quota-backend-bytes", "ETCD_QUOTA_BACKEND_BYTES"
Q = [{"name": "Q", "value": str(3 * GIB)}]
SECRET = {"envFrom": [{"secretRef": {"name": "options"}}]}


def script(text):
    return {"command": ["sh", "-c"], "args": [text]}


def space_of(etcd, size, reported=0):
    member = serves(db_size=size, db_size_in_use=size, db_size_quota=reported) | {"revision": 1}
    alarm = MajorityView(ex.LISTED, [Alarm(member_id="a0", alarm="NOSPACE")])
    observed = etcd.observation(member, member, member, majority=alarm)
    for evidence in observed.members:
        evidence.claims[0]["status"]["capacity"]["storage"] = "100Gi"
    return repair_of_space(observed).space


@pytest.mark.parametrize(
    ("container", "size", "field", "higher"),
    [
        ({"args": [f"{FLAG}=$(Q)"], "env": Q}, 3, "env.Q.value", 6),
        (script(f'etcd {FLAG} "${{Q}}"') | {"env": Q}, 3, "env.Q.value", 6),
        ({"env": [*Q, {"name": VARIABLE, "value": "$(Q)"}]}, 3, f"env.{VARIABLE}.value", 6),
        (script(f"etcd {FLAG}=$((3*1024*1024*1024))"), 3, "args", 6),
        (script(f"etcd {FLAG}=$(( 3 * {GIB} )) --name a"), 3, "args", 6),
        (script(f"export {VARIABLE}={3 * GIB}; etcd"), 3, "args", 6),
        (script(f"# {FLAG}=5\netcd"), 2, f"env.{VARIABLE}", 4),
        ({"args": [f"{FLAG}={GIB}", f"{FLAG}={3 * GIB}"]}, 3, "args", 6),
        ({"args": [f"{FLAG}=0"]}, 2, "args", 4),
        ({"args": [f"{FLAG}={GIB}"]}, 3, "args", 6),
        ({"args": [f"{FLAG}={6 * GIB}"]}, 6, "args", 8),
        (SECRET, 2, f"env.{VARIABLE}", 4),
    ],
)
def test_quota_is_raised_in_its_one_place(container, size, field, higher):
    is_script = "command" in container  # then only the members know their quota
    space = space_of(Installed(**container), size * GIB, reported=size * GIB * is_script)
    (change,) = diff_of(space.edits)
    assert (change.partition(":")[0], space.higher_quota) == (f"containers.etcd.{field}", higher * GIB)
    assert str(higher * GIB) in change


@pytest.mark.parametrize("reported", [0, 3 * GIB])
@pytest.mark.parametrize(
    "container",
    [
        {"args": [f"{FLAG}=$(Q)"], **SECRET},
        {"args": [f"{FLAG}=0xC0000000"]},
        {"args": [f"{FLAG}=030000000000"]},
        {"args": [f"{FLAG}=3_221_225_472"]},
        {"args": [f"{FLAG}=$(Q)000000000"], "env": [{"name": "Q", "value": "3"}]},
        {"args": ["--config-file=/secret/etcd.yml"]},
        {"env": [{"name": VARIABLE, "valueFrom": {"secretKeyRef": {"name": "a", "key": "b"}}}]},
        script(f"etcd {FLAG}=$((3 << 30))"),
        script(f"etcd {FLAG}=$(cat /quota)"),
        script(f"etcd {FLAG}=${{Q:-5}}"),
        script(f"Q=$(size); etcd {FLAG}=$Q") | {"env": Q},
        script(f"if a; then etcd {FLAG}=5; else etcd {FLAG}=6; fi"),
    ],
)
def test_value_that_cannot_be_read_is_not_replaced(container, reported):
    space = space_of(Installed(**container), 3 * GIB, reported)
    assert (space.edits, space.higher_quota, "where it is set" in space.why_not_raised) == ([], 0, True)


@pytest.mark.parametrize(("container", "size"), [({}, 6), (SECRET, 6), (SECRET, 1)])
def test_size_of_the_database_refutes_the_default(container, size):
    space = space_of(Installed(**container), size * GIB)
    assert (space.quota, space.edits, "cannot be read" in space.why_not_raised) == (size * GIB, [], True)


def test_quota_stays_within_what_etcd_suggests():
    space = space_of(Installed(args=[f"{FLAG}={8 * GIB}"]), 8 * GIB)
    assert (space.edits, "at most 8 GiB" in space.why_not_raised) == ([], True)


def test_quota_that_only_the_template_has_is_not_in_effect():
    space = space_of(Installed(args=[f"{FLAG}={GIB}"]).change(args=[f"{FLAG}={3 * GIB}"]), GIB)
    assert (space.quota, space.higher_quota, space.edits) == (GIB, 3 * GIB, [])
