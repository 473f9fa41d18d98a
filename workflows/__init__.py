"""The workflows: which activity runs when, and what follows from its result. Deterministic, so without any I/O."""

from temporalio import workflow

with workflow.unsafe.imports_passed_through():
    import replace_etcd  # noqa: F401 - makes the names of earlier releases importable
