"""The released names of the preflight."""

from dataclasses import dataclass, field
from inspect import Parameter, signature
from typing import Any

from replace_etcd.runtime.aliases import Function, OldNames, refiled


@dataclass(frozen=True)
class Examination:
    """The answers of the members up to 0.3.0. Today's `Observation` is the evidence, and derives the other fields."""

    health: Any
    evidence: Any
    locked: list[str]


@dataclass
class NewPodObjects:
    """The objects of a recheck up to 0.3.0. Today's `PlannedObjects` is frozen, and may hold failed reads."""

    claim: dict[str, Any] = field(default_factory=dict)
    volume: dict[str, Any] | None = None
    node: dict[str, Any] = field(default_factory=dict)
    pods: list[dict[str, Any]] = field(default_factory=list)


STATE_FIELDS = (
    "tools request findings stateful_set pods container etcdctl config_maps flag joins_by_itself is_reconciled"
    " pdb pdb_name service_to_widen etcd observed diagnosis members statuses survivors replica added_member_id"
    " follows_earlier_removal pods_without_member failed_member claim pod_volume certificates_secret"
    " certificate_volumes unread_certificates client_secret client_password_key client_endpoint trial_client"
    " clean_up data_path log_path removal_marker member_id_file node node_ready volume_can_move volume_to_leave"
    " free_volumes volume_is_lost drained workflow_id run_id record resume cordon_is_ours stray_utility_uid"
    " node_lease owner_not_read owner_is_missing asked_at asked_in_vain_at patient"
)
"""The arguments of `PreflightState` in the order of 0.3.0. Later fields are keywords."""


def _state_with_released_order(init: Function) -> Function:
    """An argument that is no field any more, such as the client `etcd`, becomes a plain attribute."""
    today = dict(signature(init).parameters)
    gone = [name for name in STATE_FIELDS.split() if name not in today]
    today |= {name: Parameter(name, Parameter.POSITIONAL_OR_KEYWORD, default=None) for name in gone}
    ordered = [today.pop(name) for name in ("self", *STATE_FIELDS.split())]
    later = [each.replace(kind=Parameter.KEYWORD_ONLY) for each in today.values()]
    released = signature(init).replace(parameters=[*ordered, *later])

    def adapted(self: Any, *args: Any, **kwargs: Any) -> None:
        given = released.bind(self, *args, **kwargs).arguments
        vars(self).update({name: given.pop(name, None) for name in gone})
        init(**given)

    vars(adapted)["__signature__"] = released
    return adapted


NAMES = OldNames(
    moved={
        **refiled(
            "replace_etcd.preflight",
            {
                "preflight.credentials": "certificates rights",
                "preflight.members": "failed_member membership resume survivors",
                "preflight.pods": "drain placement",
                "preflight.stateful_set": "budget new_member rollout",
            },
        ),
        "activities.preflight_certificates": "replace_etcd.preflight.credentials.certificates",
        "activities.preflight_checks": "replace_etcd.preflight.state",
        "activities.preflight_cluster": "replace_etcd.preflight.objects",
        "activities.preflight_drain": "replace_etcd.preflight.pods.drain",
        "activities.preflight_etcd": "replace_etcd.preflight.etcd",
        "activities.preflight_node": "replace_etcd.preflight.node",
        "activities.preflight_place": "replace_etcd.preflight.pods.placement",
        "activities.preflight_resume": "replace_etcd.preflight.members.resume",
        "activities.preflight_rights": "replace_etcd.preflight.credentials.rights",
        "activities.preflight_starts": "replace_etcd.preflight.members.survivors",
        "replace_etcd.preflight.credentials.access_search": "replace_etcd.observation.access",
        "replace_etcd.preflight.credentials.etcd_access": "replace_etcd.observation.access",
        "replace_etcd.preflight.members.examination": "replace_etcd.observation.observe",
        "replace_etcd.preflight.recheck_new_pod": "replace_etcd.preflight.recheck",
        "replace_etcd.preflight.stateful_set.image_files": "replace_etcd.observation.files",
        "replace_etcd.preflight.stateful_set.lookup": "replace_etcd.observation.lookup",
        "replace_etcd.preflight.access": "replace_etcd.observation.access",
        "replace_etcd.preflight.client_pod": "replace_etcd.preflight.credentials.root_identity",
        "replace_etcd.preflight.commands": "replace_etcd.kubernetes.kubectl_commands",
        "replace_etcd.preflight.etcd_start": "replace_etcd.diagnosis.etcd_start",
        "replace_etcd.preflight.health": "replace_etcd.observation.observe",
        "replace_etcd.preflight.hosted_etcds": "replace_etcd.survey.hosted_etcds",
        "replace_etcd.preflight.managers": "replace_etcd.preflight.stateful_set.controllers",
        "replace_etcd.preflight.missing_pods": "replace_etcd.preflight.etcd",
        "replace_etcd.preflight.new_volume": "replace_etcd.preflight.storage.new_volume",
        "replace_etcd.preflight.one_survey": "replace_etcd.survey.many_etcds",
        "replace_etcd.preflight.recent_starts": "replace_etcd.preflight.members.survivors",
        "replace_etcd.preflight.survey": "replace_etcd.survey.conclusions",
        "replace_etcd.preflight.utility_image": "replace_etcd.kubernetes.pods.utility_image",
        "replace_etcd.preflight.versions": "replace_etcd.preflight.user_cluster",
        "replace_etcd.preflight.which_etcd": "replace_etcd.observation.lookup",
        "replace_etcd.preflight.who_replaces": "replace_etcd.preflight.stateful_set.controllers",
    },
    renamed={
        "replace_etcd.preflight.members.examination": {
            "Examination": "replace_etcd.compat.preflight.Examination"
        },
        "replace_etcd.preflight.access": {"by_another_endpoint": "try_other_accesses"},
        "replace_etcd.preflight.certificates": {"needed_for": "required_validity"},
        "replace_etcd.preflight.failed_member": {"listing": "describe_members"},
        "replace_etcd.preflight.placement": {"renewed": "describe_lease"},
        "replace_etcd.preflight.plan": {"pins_of": "target_of"},
        "replace_etcd.preflight.recheck": {
            "changes_for_good": "permanent_changes",
            "is_known": "is_planned_new_member",
        },
        "replace_etcd.preflight.recheck_new_pod": {
            "NewPodObjects": "replace_etcd.compat.preflight.NewPodObjects"
        },
        "replace_etcd.preflight.state": {"Looks": "PreflightState"},
        "replace_etcd.preflight.survey": {
            "is_asked_for": "matches_filters",
            "by_danger": "urgency_key",
            "cut": "truncate_to_payload",
        },
    },
    members={
        "replace_etcd.preflight.state.PreflightState": {
            "in_its_turn": "follows_earlier_removal",
            "evidence": "observed",
            "etcd": property(
                lambda self: vars(self)["etcd"], lambda self, client: vars(self).update(etcd=client)
            ),
        },
    },
    adapters={
        "replace_etcd.preflight.state": {"PreflightState.__init__": _state_with_released_order},
    },
)
