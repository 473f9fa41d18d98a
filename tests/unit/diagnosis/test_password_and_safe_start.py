"""Setting root's password restarts pods, which bitnami's disaster recovery could make delete their data."""

import pytest

from replace_etcd.errors import CommandFailed
from replace_etcd.etcd.command_results import PASSWORD_REJECTED, CommandOutcome
from replace_etcd.kubernetes.shapes.disaster_recovery import VARIABLE
from tests.unit.diagnosis import examples as ex
from tests.unit.diagnosis.installed import CONTAINER, Installed

PASSWORD = {"name": "ETCD_ROOT_PASSWORD", "valueFrom": {"secretKeyRef": {"name": "auth", "key": "root"}}}
REJECTED = CommandOutcome(error=CommandFailed("etcdctl", 1, f"etcdserver: {PASSWORD_REJECTED}"))
REJECTS = {"state": ex.running(), "answer": REJECTED}


@pytest.mark.parametrize(("option", "words"), [("yes", " patch statefulset "), ("no", " recover ")])
def test_the_option_is_turned_off_before_the_password_is_set(option, words):
    installed = Installed(env=[*CONTAINER["env"], PASSWORD, {"name": VARIABLE, "value": option}])
    remedy = installed.diagnosis(*[REJECTS] * 3).next.remedy
    (command,) = remedy.commands
    assert words in command
    assert "password" in remedy.sentence or option == "yes"
    assert remedy.sentence.startswith("start and delete no pod yet") is (option == "yes")
