"""Plans the two runs that act on kept data: the return to it with `--undo`, and its deletion.

The examination calls these functions with the mounted volumes; they only read. A recovery's *token* names the
directory with its kept data, and begins with the time, so the greatest token is that of the last recovery.
"""

from collections.abc import Sequence

from replace_etcd.models.data_volume import HostPath
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.kept_data import kept_line
from replace_etcd.models.plan import Check, Judged
from replace_etcd.models.recovery import RecoveryTarget
from replace_etcd.recovery.volumes.volume import MemberVolume
from replace_etcd.runtime.gather import gather

KEPT = "kept data"
NOTHING_TO_DO = "do nothing"


async def plan_undo(target: RecoveryTarget, volumes: Sequence[MemberVolume]) -> Judged[RecoveryTarget]:
    """Return the target with the token of the last recovery, whose old data every volume must still have."""
    kept = await gather(*(volume.kept_data() for volume in volumes))
    if not (last_token := max((token for by_token in kept for token in by_token), default="")):
        return Judged(
            target, [Check.refuse(KEPT, "no volume has data that a recovery has kept", NOTHING_TO_DO)]
        )
    kept_by_last = {
        volume.name: by_token.get(last_token, (False, 0))
        for volume, by_token in zip(volumes, kept, strict=True)
    }
    if lacking := [pod for pod, (is_possible, _) in kept_by_last.items() if not is_possible]:
        evidence = f"{', '.join(lacking)} no longer have the data from before the recovery {last_token}"
        check = Check.refuse(KEPT, evidence, "restore a snapshot with --from-snapshot instead")
    else:
        total = sum(size for _, size in kept_by_last.values())
        check = Check.ok(KEPT, f"{size_in_words(total)}; the last recovery is {last_token}")
    return Judged(target.model_copy(update={"token": last_token}), [check])


async def plan_deletion(target: RecoveryTarget, volumes: Sequence[MemberVolume]) -> Judged[RecoveryTarget]:
    """Return the target with every kept directory, even a partly deleted directory; refuse if there is none."""
    listings = await gather(*(volume.list_kept() for volume in volumes))
    if not (kept := [entry.directory for listed in listings for entry in listed if not entry.is_link]):
        return Judged(target, [Check.refuse(KEPT, "no volume has data that a run has kept", NOTHING_TO_DO)])
    checks = [Check.ok(KEPT, kept_line(kept))]
    if any(isinstance(member.volume, HostPath) and member.data_path != "." for member in target.members):
        evidence = (
            "if another etcd uses the same hostPath, the plan also lists what its replacements have kept"
        )
        checks.append(
            Check.warn("shared hostPath", evidence, "check the listed directories before you approve")
        )
    return Judged(target.model_copy(update={"to_delete": kept}), checks)
