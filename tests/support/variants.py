"""The table of end-to-end replacements: by fault, replica, pod management policy, PDB mode and control plane.

`make test` runs `EVERY_RUN`. CI covers every value and every shape at least once. `make test-full` covers every pair
of values and every row, which takes hours.
"""

import itertools
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from lab.models import Fault
from lab.options import LabOptions
from tests.support.product import REAL

FAULTS: tuple[Fault, ...] = ("corrupt-wal", "corrupt-db", "wipe", "hang")
REPLICAS = ("kube-etcd-0", "kube-etcd-1", "kube-etcd-2")
POLICIES = ("OrderedReady", "Parallel")
BUDGETS = ("delete", "keep")
CONTROL_PLANES = ("simulated", "real")
# Shapes that can be combined in one user cluster (lab/fixture/shapes.py).
MANY_SHAPES = (
    *("container-named-otherwise", "sidecars", "flag-in-shell-string", "data-elsewhere", "hostnames"),
    *("members-named-otherwise", "peer-urls-with-domain", "several-secrets", "soft-anti-affinity"),
    *("on-delete", "budget-by-max-unavailable"),
)
IN_COMMAND = ("sidecars", "flag-as-two-tokens", "flag-in-command", "no-budget")
BY_VARIABLE = ("flag-by-variable",)
IN_ENVIRONMENT = ("flag-in-environment", "log-elsewhere")


@dataclass(frozen=True)
class Variant:
    """One replacement: the lab, the failure and the request."""

    kubernetes: str
    replica: str
    fault: Fault
    policy: str
    budget: str
    shapes: tuple[str, ...] = ()
    wishes: dict[str, str] = field(default_factory=dict)

    @property
    def key(self) -> tuple[str, ...]:
        """The variant's position in the table."""
        return (self.kubernetes, self.replica, self.fault, self.policy, self.budget)

    @property
    def lab(self) -> LabOptions:
        """The options of the variant's lab."""
        return LabOptions.model_validate(
            {"kubernetes": self.kubernetes, "pod_management": self.policy, "shapes": self.shapes}
        )

    @property
    def request(self) -> dict[str, Any]:
        """The fields of the request, except the user cluster."""
        return {"pod_disruption_budget": self.budget, **self.wishes}


EVERY_RUN = (Variant("real", "kube-etcd-1", "wipe", "Parallel", "delete", IN_COMMAND),)
"""The rows that `make test` runs. The fault matrix covers both pod management policies."""
FALLBACK = tuple(replace(variant, kubernetes="simulated") for variant in EVERY_RUN)
"""The same rows for a machine without a real control plane."""
IN_CI = (
    *EVERY_RUN,
    Variant("simulated", "kube-etcd-0", "corrupt-wal", "Parallel", "keep", BY_VARIABLE),
    Variant("real", "kube-etcd-2", "corrupt-db", "OrderedReady", "delete", MANY_SHAPES),
    Variant("simulated", "kube-etcd-0", "hang", "Parallel", "keep", ("flag-by-config-map-key",)),
)
PAIRWISE = (
    *IN_CI,
    *FALLBACK,
    Variant("simulated", "kube-etcd-0", "corrupt-db", "Parallel", "delete", IN_ENVIRONMENT),
    Variant("real", "kube-etcd-2", "wipe", "Parallel", "keep", ("config-file",), {"drain": "replica"}),
    Variant("real", "kube-etcd-1", "hang", "OrderedReady", "delete", ("options-in-config-map",)),
    Variant("simulated", "kube-etcd-2", "hang", "OrderedReady", "keep", MANY_SHAPES),
    Variant("simulated", "kube-etcd-1", "corrupt-wal", "Parallel", "keep", (), {"drain": "replica"}),
    Variant("simulated", "kube-etcd-1", "corrupt-db", "Parallel", "keep", (), {"join_as": "learner"}),
    Variant("real", "kube-etcd-2", "corrupt-wal", "OrderedReady", "delete"),
    Variant("real", "kube-etcd-0", "wipe", "OrderedReady", "keep"),
)
ALL = tuple(
    Variant(*values) for values in itertools.product(CONTROL_PLANES, REPLICAS, FAULTS, POLICIES, BUDGETS)
)


def parameters() -> list[Any]:
    """Return all variants as test parameters, each marked with its needs: a real control plane, and time."""
    known = {variant.key for variant in PAIRWISE}
    others = [variant for variant in ALL if variant.key not in known]
    return [_parameter(variant) for variant in (*PAIRWISE, *others)]


def _parameter(variant: Variant) -> Any:
    marks = list(REAL.marks) if variant.kubernetes == "real" else []
    if variant in FALLBACK:
        marks.append(pytest.mark.needs("fallback"))
    elif variant not in EVERY_RUN:
        marks.append(pytest.mark.tier("ci" if variant in IN_CI else "all"))
    return pytest.param(variant, id="-".join(variant.key), marks=marks)
