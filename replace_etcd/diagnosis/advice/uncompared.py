"""What to do if every member answers, but the comparison of their data has failed or is incomplete. No I/O."""

from replace_etcd.diagnosis.advice.outside_template import FIX_ACCESS, remedy_to_ask
from replace_etcd.etcd.command_results import denial_in
from replace_etcd.models.remedy import Remedy

AS_ROOT = Remedy.of(
    "give etcd's container root's certificate, or a shell and ETCD_ROOT_PASSWORD",
    why="only root may read a hash, and diagnose has only the credentials in the pods",
).otherwise("to compare the data by hand, run `etcdctl endpoint hashkv --cluster` as root")
IN_LOGS = Remedy.of("look for the cause of the quoted error in the members' logs", why="replace nothing yet")


def remedy_to_compare(said: str) -> Remedy:
    """Return the remedy for this error of the comparison."""
    if denial_in(said):
        return AS_ROOT
    remedy = remedy_to_ask([said])
    return IN_LOGS if remedy is FIX_ACCESS else remedy
