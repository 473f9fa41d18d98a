"""Runs `worker.py` until it is stopped, then prints as JSON what it has registered with Temporal.

Inputs and results are JSON Schemas that share their definitions.
"""

import json
import os
import sys
from pkgutil import resolve_name

import temporalio.worker
from pydantic import TypeAdapter
from temporalio import activity, workflow

INPUT_MODELS = {
    "ReplaceEtcdReplica": "request.ReplacementRequest",
    "ReplaceFailedReplicas": "failed_replicas.FailedReplicasRequest",
    "RecoverEtcd": "recovery.RecoveryRequest",
    "DrillEtcd": "drill.DrillRequest",
    "RestoreInterruptedReplacement": "janitor.RestoreRequest",
    "DiagnoseWorker": "doctor.DoctorRequest",
    "DiscoverEtcd": "discovery.DiscoveryRequest",
    "SurveyEtcd": "survey.SurveyRequest",
}
"""These workflows accept any input and validate it themselves, with a model of `replace_etcd.models`."""
registered = {"activities": {}, "workflows": {}}
kinds = {}


class DescribedWorker(temporalio.worker.Worker):
    """Temporal's worker; what it is given is described first."""

    def __init__(self, client, *, task_queue, **options):
        for function in options.get("activities", []):
            registered["activities"][activity._Definition.must_from_callable(function).name] = {}
        for kind in options.get("workflows", []):
            name, described = describe_workflow(kind)
            registered["workflows"].setdefault(name, described)["task_queues"].append(task_queue)
        super().__init__(client, task_queue=task_queue, **options)


def describe_workflow(kind):
    """Its type, input, result, queries, signals and updates."""
    definition = workflow._Definition.must_from_class(kind)
    described = types_of(definition)
    model = INPUT_MODELS.get(str(definition.name))
    described["takes"] = [schema(resolve_name(f"replace_etcd.models.{model}"))] if model else []
    for sort in ("queries", "signals", "updates"):
        handlers = getattr(definition, sort)
        described[sort] = {name: types_of(handler) for name, handler in handlers.items() if name}
    for name, argument in getattr(kind, "ANSWERS", {}).items():  # these validate their data themselves, too
        described["updates"][name]["takes"] = [schema(argument)]
    return str(definition.name), described | {"task_queues": []}


def types_of(definition):
    """Input and result."""
    answer = getattr(definition, "ret_type", None)  # a signal has none
    return {
        "takes": [schema(kind) for kind in definition.arg_types or []],
        "gives": schema(answer, "serialization"),
    }


def schema(kind, mode="validation"):
    """A reference, since all of them share their definitions; a value of any type has an empty schema."""
    kinds[str(kind), mode] = TypeAdapter(kind)
    return {"$ref": f"#/types/{kind} {mode}"}


def schemas():
    """What the references lead to."""
    wanted = [(name, mode, adapter) for (name, mode), adapter in kinds.items()]
    found, definitions = TypeAdapter.json_schemas(wanted)
    return {"types": {" ".join(key): schema for key, schema in found.items()}, **definitions}


if __name__ == "__main__":
    temporalio.worker.Worker = DescribedWorker
    import worker

    code = worker.main()
    sys.__stdout__.write("\n" + json.dumps(registered | schemas()) + "\n")
    sys.__stdout__.flush()
    os._exit(code)  # Temporal's native threads may abort a process that ends otherwise
