"""A check is a synchronous function of observed values: only `observation/` reads, and only a trial acts."""

import ast
import re
from pathlib import Path

from replace_etcd import preflight

ROOT = Path(preflight.__file__).parent
SOURCES = {path.relative_to(ROOT).as_posix(): path.read_text() for path in ROOT.rglob("*.py")}

STAGES = {"plan.py", "stages.py", "state.py", "template.py"}
"""These modules call the observations, the checks and the trials in order."""
TRIALS = {
    "credentials/certificates.py": "reads the certificates in the utility Pod",
    "etcd.py": "waits for a missing pod",
    "pods/drain.py": "dry runs of evictions",
    "pods/trials.py": "dry runs of pods, the trial Pod of the images, and a wait for Ready",
    "recheck.py": "a dry run of the new pod",
    "storage/volume.py": "tries the wipe",
    "trial.py": "the trial Pod on the volume",
    "trial_client.py": "the client Pod",
}
PROBES = {"credentials/root_identity.py", "members/cause.py", "members/survivors.py"}
"""These trials only run `etcdctl` in a member's pod."""


def modules_with(pattern):
    return {name for name, source in SOURCES.items() if re.search(pattern, source)}


def test_only_trials_use_the_cluster():
    assert modules_with(r"tools\.cluster|\bAdminCluster\b") == set(TRIALS)


def test_trials_read_nothing_but_the_events_of_their_own_pod():
    reads = r"cluster\.(get\(|find\((?!EVENT)|permitted\(|rules\(|version\(|read_log\()"
    assert modules_with(reads) == set()


def test_only_stages_and_trials_have_coroutines():
    with_coroutines = {
        name
        for name, source in SOURCES.items()
        if any(isinstance(node, ast.AsyncFunctionDef) for node in ast.walk(ast.parse(source)))
    }
    assert with_coroutines == {*STAGES, *TRIALS, *PROBES}
