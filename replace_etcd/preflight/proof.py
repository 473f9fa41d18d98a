"""How a check reports what has to work after the removal.

Such a check exists to keep a member from being removed in vain. Once the member is removed, a refusal would only keep
it from its successor, so the same finding is a warning.
"""

from replace_etcd.errors import ReplacementError
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState, is_transient


def disproved(state: PreflightState, name: str, evidence: str, way_out: WayOut | str) -> None:
    """Refuse the replacement, or warn if the member is already removed."""
    (state.findings.warn if state.is_removed else state.findings.refuse)(name, evidence, way_out)


def not_checked(state: PreflightState, name: str, error: ReplacementError) -> None:
    """Report a check that ended with an error; raise the error if the next attempt of the preflight may succeed."""
    if is_transient(state, error):
        raise error
    disproved(state, name, f"could not be checked: {error}", "fix this, then start again")
