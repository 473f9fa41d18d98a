"""The workflows decide which activity runs when. Temporal replays them, so they are deterministic and do no I/O."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    import replace_etcd  # noqa: F401 - makes the names of earlier releases importable
