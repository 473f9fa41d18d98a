"""Recognises a certificate authority that the running members do not know, which a restart cures. Does no I/O."""

from collections.abc import Mapping

from replace_etcd.diagnosis.evidence.pod import Finding, seconds_running
from replace_etcd.diagnosis.observation.value import Observation
from replace_etcd.models.etcd_diagnosis import Cause
from replace_etcd.models.in_words import enumerated
from replace_etcd.models.remedy import Remedy
from replace_etcd.models.repair import Repair


def repair_of_authority(observed: Observation, findings: Mapping[str, Finding]) -> Repair | None:
    """Return the restart, all at once, of the members that have started before the certificate authority changed.

    etcd reads the authority only at its start. No restart can be rolled back, so `authority_since` is set only if the
    files prove that the members will accept each other.
    """
    since = observed.certificates_in_pods.authority_since
    if since is None or all(finding.cause is not Cause.CERTIFICATE for finding in findings.values()):
        return None
    age = (observed.now - since).total_seconds()
    older = [
        member.name
        for member in observed.members
        if member.is_running and seconds_running(member, observed.now) > age
    ]
    if not older:
        return None
    why = (
        f"the certificate authority is new since {since:%Y-%m-%d %H:%M} UTC, and {enumerated(older)} still trust the"
        " former authority"
    )
    remedy = Remedy.of(f"restart {enumerated(older)} together", why=why)
    return Repair.of(remedy, failed=[*findings], restarted=older, together=True)
