"""Reads an audit and some documents with the release that is on PYTHONPATH; one process, because imports are slow.

Standard input has the commands of `audit` and the documents; standard output, what was printed, each error, and
the procedure and the drain mode of each request.
"""

import json
import sys

from typer.testing import CliRunner

import replace_etcd
from replace_etcd.cli import app
from replace_etcd.models.record import Record
from replace_etcd.models.request import ReplacementRequest
from replace_etcd.models.result import Progress, ReplacementResult

READERS = {
    "results": ReplacementResult.model_validate,
    "progress": Progress.model_validate,
    "records": Record.from_data,
}


def main(given):
    printed, errors = {}, {}
    for command in given["commands"]:
        ended = CliRunner().invoke(app, ["audit", *command.split()])
        printed[command] = ended.stdout
        if ended.exit_code:
            errors[command] = f"{ended.exception} {ended.output}"
    for kind, read in READERS.items():
        try:
            for document in given.get(kind, []):
                read(document)
        except ValueError as error:
            errors[kind] = str(error)
    requests = map(ReplacementRequest.model_validate, given.get("requests", []))
    meanings = [(each.wanted_procedure, each.drain_mode) for each in requests]
    return {"package": replace_etcd.__file__, "printed": printed, "errors": errors, "requests": meanings}


if __name__ == "__main__":
    sys.stdout.write(json.dumps(main(json.load(sys.stdin))))
