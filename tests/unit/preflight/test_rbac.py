"""The permissions that the preflight checks are exactly those that rbac.yaml grants."""

import pytest

from replace_etcd.observation.permissions import Right
from replace_etcd.preflight.credentials.rights import (
    copy_rights,
    drill_rights,
    event_rights,
    lock_rights,
    log_rights,
    name_rights,
    new_volume_rights,
    pod_volume_rights,
    revision_rights,
    rights,
    template_rights,
    volume_trial_rights,
)
from replace_etcd.settings import Settings
from tests.support.rights.rbac import BINDINGS, manifests, rights_of, roles

USER_CLUSTER = "user-cluster-1"
SETTINGS = Settings()


def all_rights(*, whole_node: bool) -> list[Right]:
    optional = [*event_rights(USER_CLUSTER), *template_rights(USER_CLUSTER), *name_rights(USER_CLUSTER)]
    optional += [*log_rights(USER_CLUSTER), *lock_rights(), *pod_volume_rights(USER_CLUSTER)]
    optional += [
        *volume_trial_rights(USER_CLUSTER),
        *revision_rights(USER_CLUSTER),
        *drill_rights(USER_CLUSTER),
    ]
    new_volume = [*new_volume_rights(USER_CLUSTER), *copy_rights(SETTINGS, USER_CLUSTER)]
    return [*rights(SETTINGS, USER_CLUSTER, whole_node=whole_node), *optional, *new_volume]


@pytest.mark.parametrize("whole_node", [True, False])
def test_granted_permissions_equal_the_checked_permissions(whole_node: bool) -> None:
    granted = [right for role in roles(whole_node=whole_node) for right in rights_of(role)]
    assert len(granted) == len(set(granted)), "a right is granted twice"
    assert set(granted) == set(all_rights(whole_node=whole_node))


def test_without_node_drain_pod_permissions_are_limited_to_the_user_cluster() -> None:
    granted = [right for role in roles(whole_node=False) for right in rights_of(role)]
    assert {right.namespace for right in granted if right.resource == "pods"} == {USER_CLUSTER}


def test_every_role_is_bound_to_the_one_service_account() -> None:
    bound = {
        (one["roleRef"]["kind"], one["roleRef"]["name"], one["metadata"].get("namespace"))
        for one in manifests()
        if one["kind"] in BINDINGS
        and one["subjects"]
        == [{"kind": "ServiceAccount", "name": "replace-etcd", "namespace": "replace-etcd"}]
    }
    assert bound == {
        (role["kind"], role["metadata"]["name"], role["metadata"].get("namespace")) for role in roles()
    }
