"""Setting root's password restarts pods, which bitnami's disaster recovery could make delete their data."""

import pytest

from replace_etcd.diagnosis.observation.value import MajorityView
from replace_etcd.etcd.etcdctl import PASSWORD_REJECTED, CommandOutcome
from replace_etcd.kubernetes.shapes.charts import VARIABLE
from replace_etcd.models.errors import CommandFailed
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import CONTAINER, Installed, serves

PASSWORD = {"name": "ETCD_ROOT_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "auth", "key": "root"}}}
REJECTED = CommandOutcome(error=CommandFailed("etcdctl", 1, f"etcdserver: {PASSWORD_REJECTED}"))
DENIED = "etcdserver: user name is empty"
REJECTS = {"state": ex.running(), "answer": REJECTED}


@pytest.mark.parametrize(
    ("container", "said", "is_doubted"),
    [
        ({"env": [PASSWORD]}, DENIED, True),
        ({"envFrom": [{"secretRef": {"name": "auth"}}]}, DENIED, False),
        ({"env": [PASSWORD], "readinessProbe": {"exec": {"command": ["etcdctl", "version"]}}}, DENIED, True),
        ({"env": [PASSWORD], "readinessProbe": {"exec": {"command": ["healthcheck.sh"]}}}, DENIED, False),
        ({"env": [PASSWORD]}, "", False),
        ({}, DENIED, False),
    ],
)
def test_etcd_is_not_called_healthy_if_nothing_has_tried_its_password(container, said, is_doubted):
    etcd = Installed(**container | {"env": [*CONTAINER["env"], *container.get("env", [])]})
    diagnosis = etcd.diagnosis(*[serves()] * 3, majority=MajorityView(why_no_hashes=said))
    assert ("root's password" in diagnosis.summary, "healthy" in diagnosis.summary) == (is_doubted, not said)


@pytest.mark.parametrize(("option", "words"), [("yes", " patch statefulset "), ("no", " recover ")])
def test_the_option_is_turned_off_before_the_password_is_set(option, words):
    installed = Installed(env=[*CONTAINER["env"], PASSWORD, {"name": VARIABLE, "value": option}])
    remedy = installed.diagnosis(*[REJECTS] * 3).next.remedy
    (command,) = remedy.commands
    assert words in command
    assert "password" in remedy.sentence or option == "yes"
    assert ("Start and delete no pod yet." in remedy.advice.why) is (option == "yes")
