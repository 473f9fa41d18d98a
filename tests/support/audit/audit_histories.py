"""Reads `audit_histories.tar.xz`: exported workflow histories, the sample input of `replace-etcd audit import`.

Each file of the archive is the output of `temporal workflow show -o json` for one run, with one key added at the top
level: `"outcome"`, the outcome that the import must report. The samples stand for runs that are older than the audit,
so they are not recorded again when the workflow changes. To add or change a sample, run in the repository's root:

    archive=$PWD/tests/support/audit/audit_histories.tar.xz
    cd "$(mktemp -d)" && tar --extract --file "$archive"
    temporal workflow show --workflow-id ID --run-id RUN -o json | jq '{outcome: "OUTCOME"} + .' >NAME.json
    tar --create --xz --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 --file "$archive" *.json

The tests expect the user cluster `user-cluster-1`. Remove the names of hosts and local paths from a new sample.
"""

import tarfile
from functools import cache
from pathlib import Path

ARCHIVE = Path(__file__).with_name("audit_histories.tar.xz")


@cache
def exported_histories() -> dict[str, str]:
    """The JSON text of each history, by its file name without `.json`."""
    with tarfile.open(ARCHIVE) as archive:
        return {
            Path(member.name).stem: file.read().decode()
            for member in archive
            if (file := archive.extractfile(member))
        }


def write_history(name: str, folder: Path) -> Path:
    """Write one history into the folder, for a command that reads a file, and return its path."""
    path = folder / f"{name}.json"
    path.write_text(exported_histories()[name])
    return path
