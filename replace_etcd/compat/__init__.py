"""Every name of an earlier release that has changed since: modules, classes, functions, members and parameters.

No other module but `worker.py` knows such a name, and the product itself never uses them.
docs/reference/contract.md#python-names says which names are public. These tables are imported with the package, so they
import other modules only when an old method runs.
"""

from replace_etcd.compat import activities, clients, plain_json, preflight, vocabulary, workflows
from replace_etcd.runtime.aliases import OldNames, ReleasedModules

KEYWORDS = {
    "arrival": "transfer",
    "attempt": "permit",
    "described": "description",
    "heir_of": "previous_run_ids",
    "in_its_turn": "follows_earlier_removal",
    "meanwhile": "while_waiting",
    "order": "input",
    "pins": "target",
    "runs": "is_running",
    "sentence": "message",
    "who": "key",
    "word": "reason",
}
NAMES = (
    OldNames(keywords=KEYWORDS)
    | activities.NAMES
    | clients.NAMES
    | plain_json.NAMES
    | preflight.NAMES
    | vocabulary.NAMES
    | workflows.NAMES
)


class Hook(ReleasedModules):
    """The import hook with the tables of this package, which is what `ReleasedModules()` was in 0.2.0."""

    def __init__(self) -> None:
        super().__init__(NAMES)


def install() -> None:
    """Make the released names importable."""
    Hook().install()
