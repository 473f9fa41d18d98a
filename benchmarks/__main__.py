"""`python -m benchmarks PART` runs one benchmark and writes `benchmarks/results/PART.json`."""

from __future__ import annotations

import argparse
import re
import sys
from pathlib import Path

from lab.binaries import etcd_assets
from lab.options import LabOptions


def arguments() -> argparse.Namespace:
    """Parse the command line."""
    parser = argparse.ArgumentParser(prog="python -m benchmarks", description=__doc__)
    parts = parser.add_subparsers(dest="part", required=True)
    one = parts.add_parser("replacement", help="compare the ways of replacing one member")
    one.add_argument("--runs", type=int, default=10)
    one.add_argument(
        "--ways",
        default="abcdef",
        help="a: runbook as written, b: completed runbook, c: replace-etcd,"
        " d: replace-etcd with the PDB kept,"
        " e: etcd only, f: no replacement",
    )
    one.add_argument("--replica", default="kube-etcd-0")
    one.add_argument("--fault", default="corrupt-wal")
    one.add_argument("--pod-management", default="Parallel")
    one.add_argument("--database-size", default="0", help="such as 250MB")
    one.add_argument("--name", default="replacement", help="name of the results file")
    start = parts.add_parser("startup", help="start-up and footprint")
    start.add_argument("--runs", type=int, default=10)
    parts.add_parser("history", help="the size of histories")
    parts.add_parser("requests", help="the requests of one replacement to the API server, by step")
    fleet = parts.add_parser("fleet", help="many user clusters at once, by one worker")
    fleet.add_argument(
        "--sizes",
        type=_size,
        nargs="+",
        default=["1", "10", "10real", "100", "500"],
        help="numbers of user clusters; 10real means 10 with real etcd",
    )
    fleet.add_argument("--qps", type=float, default=0, help="the worker's rate limit; 0: no limit")
    fleet.add_argument("--activities", type=int, default=50, help="the worker's limit on concurrent steps")
    node = parts.add_parser("node", help="replace the members of many user clusters on a dead node")
    node.add_argument("--user-clusters", type=int, default=60)
    diagnosis = parts.add_parser("diagnose", help="the command diagnose, for one etcd and for a fleet")
    diagnosis.add_argument("--runs", type=int, default=10)
    diagnosis.add_argument(
        "--size", type=int, default=500, help="number of healthy etcd clusters, at least 2"
    )
    local = parts.add_parser("local", help="what local mode adds to a replacement")
    local.add_argument("--runs", type=int, default=10)
    recovery = parts.add_parser(
        "recovery", help="a lost quorum: recover, and the vendor's restore as a script"
    )
    recovery.add_argument("--runs", type=int, default=3)
    recovery.add_argument("--database-size", default="1GB")
    in_place = parts.add_parser("in-place", help="a replacement in place, and a script without any check")
    in_place.add_argument("--runs", type=int, default=3)
    in_place.add_argument("--database-sizes", nargs="+", default=["0", "1GB"])
    parts.add_parser("report", help="generate the tables and the picture from the stored results")
    return parser.parse_args()


def _size(text: str) -> str:
    if re.fullmatch("[1-9][0-9]*(real)?", text) is None:
        raise argparse.ArgumentTypeError(
            f"expected a number such as 10, or 10real for real etcd, not {text!r}"
        )
    return text


def lab_options(asked: argparse.Namespace) -> LabOptions:
    """Choose the real control plane and the newest etcd 3.5 if they are installed, else the bundled fallbacks."""
    newest = [folder for folder in etcd_assets() if folder.name.startswith("3.5.")][-1:]
    return LabOptions.model_validate(
        {
            "etcd": newest[0] if newest else None,
            "pod_management": asked.pod_management,
            "database_size": asked.database_size,
            "audit_log": Path("audit.log"),
        }
    )


def main() -> int:
    """Run the chosen benchmark. Only that benchmark's module is imported."""
    asked = arguments()
    if asked.part == "replacement":
        from benchmarks import replacement  # noqa: PLC0415

        replacement.run(
            asked.runs,
            lab_options(asked),
            replica=asked.replica,
            fault=asked.fault,
            wanted=asked.ways,
            name=asked.name,
        )
    elif asked.part == "startup":
        from benchmarks import startup  # noqa: PLC0415

        startup.run(asked.runs)
    elif asked.part == "history":
        from benchmarks import history  # noqa: PLC0415

        history.run()
    elif asked.part == "requests":
        from benchmarks import requests  # noqa: PLC0415

        requests.run()
    elif asked.part == "fleet":
        from benchmarks import fleet  # noqa: PLC0415

        fleet.run(asked.sizes, asked.qps, asked.activities)
    elif asked.part == "node":
        from benchmarks import node  # noqa: PLC0415

        node.run(asked.user_clusters, LabOptions(kubernetes="simulated"))
    elif asked.part == "diagnose":
        from benchmarks import diagnose  # noqa: PLC0415

        diagnose.run(asked.runs, asked.size)
    elif asked.part == "local":
        from benchmarks import local  # noqa: PLC0415

        local.run(asked.runs)
    elif asked.part == "recovery":
        from benchmarks import recovery  # noqa: PLC0415

        recovery.run(
            asked.runs,
            LabOptions.model_validate({"database_size": asked.database_size, "pod_management": "Parallel"}),
        )
    elif asked.part == "in-place":
        from benchmarks import in_place  # noqa: PLC0415

        in_place.run(asked.runs, asked.database_sizes)
    elif asked.part == "report":
        from benchmarks import report  # noqa: PLC0415

        report.run()
    return 0


if __name__ == "__main__":
    sys.exit(main())
