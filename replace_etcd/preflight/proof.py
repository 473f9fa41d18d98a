"""Reports the result of checks that the new member will be able to start after the failed member is removed.

These checks prevent removing a member that cannot be replaced. Once the member is removed, a refusal would only keep
the new member from being added, so the same finding is a warning.
"""

from replace_etcd.errors import ReplacementError
from replace_etcd.models.way_out import WayOut
from replace_etcd.preflight.state import PreflightState, is_transient


def refuse_unless_removed(state: PreflightState, name: str, evidence: str, way_out: WayOut | str) -> None:
    """Refuse the replacement, or warn if the member is already removed."""
    (state.findings.warn if state.is_removed else state.findings.refuse)(name, evidence, way_out)


def report_check_error(state: PreflightState, name: str, error: ReplacementError) -> None:
    """Report a check that failed with an error; raise a transient error instead, so that the preflight is retried."""
    if is_transient(state, error):
        raise error
    refuse_unless_removed(state, name, f"could not be checked: {error}", "fix this error, then start again")
