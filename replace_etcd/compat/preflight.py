"""The released names of the preflight."""

from dataclasses import dataclass, field
from typing import Any

from replace_etcd.runtime.aliases import OldNames, refiled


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


@dataclass(frozen=True)
class Judgement:
    """An etcd with the `PreflightState` of its checks, up to 0.3.0. Today's `Judgement` has frozen values instead."""

    etcd: Any
    state: Any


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
        "activities.preflight_checks": "replace_etcd.compat.preflight_state",
        "replace_etcd.preflight.state": "replace_etcd.compat.preflight_state",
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
        "replace_etcd.survey.hosted_etcds": {"Judgement": "replace_etcd.compat.preflight.Judgement"},
        "replace_etcd.preflight.members.examination": {
            "Examination": "replace_etcd.compat.preflight.Examination"
        },
        "replace_etcd.preflight.access": {"by_another_endpoint": "try_other_accesses"},
        "replace_etcd.preflight.certificates": {"needed_for": "required_validity"},
        "replace_etcd.preflight.failed_member": {"listing": "describe_members"},
        "replace_etcd.preflight.placement": {"renewed": "describe_lease"},
        "replace_etcd.preflight.recheck": {
            "changes_for_good": "permanent_changes",
            "is_known": "replace_etcd.preflight.deviations.is_planned_new_member",
        },
        "replace_etcd.preflight.recheck_new_pod": {
            "NewPodObjects": "replace_etcd.compat.preflight.NewPodObjects"
        },
        "replace_etcd.preflight.survey": {
            "is_asked_for": "matches_filters",
            "by_danger": "urgency_key",
            "cut": "truncate_to_payload",
        },
    },
    members={
        "replace_etcd.compat.preflight_state.PreflightState": {
            "in_its_turn": "follows_earlier_removal",
            "evidence": "observed",
        },
    },
)
