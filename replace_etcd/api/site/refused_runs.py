"""For a list of runs: what etcd needed instead of each refused replacement, as the run's own page says it."""

from collections.abc import Sequence

from replace_etcd.audit.store import AuditStore
from replace_etcd.audit.views import ReplacementView, details_of
from replace_etcd.models.result import Outcome
from replace_etcd.runs.advice import NEEDS, instead_of_replacement


def states_of_refused(store: AuditStore, views: Sequence[ReplacementView]) -> dict[str, str]:
    """Return a state such as "needed a repair" by the run's ID. The repair may have been made since."""
    return {
        view.run_id: NEEDS[action.kind].replace("needs", "needed")
        for view in views
        if view.outcome is Outcome.REFUSED and view.kind.replaces_members
        if (action := instead_of_replacement(view.outcome, details_of(store.events_of(view.run_id)).plan))
    }
