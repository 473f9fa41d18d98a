"""A change after the plan that would keep the new pod from starting stops the removal."""

import pytest

from replace_etcd.etcd.survivors import Survivors
from replace_etcd.kubernetes.cluster import CLAIM, NODE, POD, STATEFUL_SET, VOLUME
from replace_etcd.models.errors import Forbidden, NotYet, PreconditionFailed
from replace_etcd.preflight.recheck import Moment, recheck_before_change
from tests.support.doubles.recheck import TARGET, still

TAINT = {"key": "maintenance", "value": "true", "effect": "NoSchedule"}


async def recheck(etcd, moment=Moment.REMOVAL, **target):
    tools = etcd.tools()
    await recheck_before_change(tools, Survivors(tools), TARGET.model_copy(update=target), moment=moment)


async def test_a_new_taint_stops_the_removal_unless_the_waiting_pod_tolerates_it():
    etcd = still()
    etcd.objects[NODE.plural, TARGET.node]["spec"]["taints"] = [TAINT]
    with pytest.raises(PreconditionFailed, match="the taint maintenance=true:NoSchedule"):
        await recheck(etcd)
    await recheck(etcd, is_removed=True)
    etcd.objects[POD.plural, TARGET.replica]["spec"]["tolerations"] = [TAINT]
    await recheck(etcd)


async def test_a_new_finalizer_stops_the_eviction():
    etcd = still()
    etcd.objects[POD.plural, TARGET.replica]["metadata"]["finalizers"] = ["example.com/backup"]
    with pytest.raises(PreconditionFailed, match=r"finalizer example\.com/backup"):
        await recheck(etcd, Moment.EVICTION)


async def test_a_lost_claim_and_a_volume_that_is_being_deleted_are_both_named():
    etcd = still()
    etcd.objects[CLAIM.plural, TARGET.claim] |= {"spec": {"volumeName": "pv"}, "status": {"phase": "Lost"}}
    etcd.objects[VOLUME.plural, "pv"] = {"metadata": {"name": "pv", "deletionTimestamp": "noon"}, "spec": {}}
    with pytest.raises(PreconditionFailed, match="is Lost, not Bound; PersistentVolume pv is being deleted"):
        await recheck(etcd)


async def test_the_removal_waits_for_a_scheduling_gate():
    etcd = still()
    etcd.objects[POD.plural, TARGET.replica]["spec"]["schedulingGates"] = [{"name": "example.com/queue"}]
    with pytest.raises(NotYet, match=r"scheduling gate example\.com/queue"):
        await recheck(etcd)


async def test_a_pod_that_the_controller_has_not_created_is_tried_in_a_dry_run():
    etcd = still()
    del etcd.objects[POD.plural, TARGET.replica]
    etcd.objects[STATEFUL_SET.plural, "kube-etcd"]["metadata"] |= {"name": "kube-etcd", "namespace": "tenant"}

    async def create(*_, dry_run):
        assert dry_run
        raise Forbidden(403, "Forbidden", "violates PodSecurity")

    etcd.create = create
    with pytest.raises(PreconditionFailed, match="not admitted: violates PodSecurity"):
        await recheck(etcd)
