"""The released names for what the glossary calls a remedy or a cause, and those that two classes shared."""

from typing import Any

from replace_etcd.runtime.aliases import OldNames, renaming

_REMEDY = {"way_out": "remedy"}
_LOGGED_CAUSE = {"trouble": "logged_cause"}


def _class_method_with_way_out(method: Any) -> Any:
    return classmethod(renaming(**_REMEDY)(method.__func__))


NAMES = OldNames(
    moved={"replace_etcd.models.way_out": "replace_etcd.models.remedy"},
    renamed={
        "replace_etcd.diagnosis.etcd_messages": {"Message": "LogMessage", "Trouble": "LoggedCause"},
        "replace_etcd.kubernetes.client.kubeconfig": {"Entry": "KubeconfigEntry"},
        "replace_etcd.models.data_volume": {"Claim": "ClaimedVolume"},
        "replace_etcd.models.etcd_diagnosis": {"Problem": "ClusterCause"},
        "replace_etcd.models.way_out": {"WayOut": "Remedy"},
    },
    members={
        "replace_etcd.diagnosis.evidence.etcd_log.LogFinding": _LOGGED_CAUSE,
        "replace_etcd.diagnosis.evidence.etcd_messages.LogMessage": _LOGGED_CAUSE,
        "replace_etcd.models.etcd_diagnosis.EtcdDiagnosis": {**_REMEDY, "problem": "cluster_cause"},
        "replace_etcd.models.etcd_diagnosis.MemberDiagnosis": _REMEDY,
        "replace_etcd.models.etcd_diagnosis.NextAction": _REMEDY,
        "replace_etcd.models.plan.Check": _REMEDY,
        "replace_etcd.models.recovery.Candidate": {"way": "replay"},
        "replace_etcd.observation.lookup.FoundEtcd": _REMEDY,
        "replace_etcd.record.unfinished_recovery.UnfinishedRecovery": _REMEDY,
    },
    adapters={"replace_etcd.models.plan": {"Check.of": _class_method_with_way_out}},
)
