"""Tests and benchmarks never write to the audit database of the developer who runs them."""

import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from lab.processes import Component
from replace_etcd.settings import Settings
from tests.support.faults.workers import instrumented_worker, matrix_worker
from tests.support.product import worker_of

ANY: Any = SimpleNamespace(address="127.0.0.1:1", url="http://127.0.0.1:1", kubeconfig="kubeconfig")


def of_the_fault_matrix(directory: Path) -> Component:
    return matrix_worker(directory, "queue", ANY, ANY, hurry=False)


def of_the_product_harness(directory: Path) -> Component:
    return worker_of(ANY, ANY, directory, {})


def of_the_explorer(directory: Path) -> Component:
    return instrumented_worker(directory, "worker", ANY, ANY)


@pytest.mark.parametrize("worker", [of_the_fault_matrix, of_the_product_harness, of_the_explorer])
async def test_a_worker_keeps_its_audit_in_its_own_directory(
    worker: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This must hold even without pytest's configuration, which disables the audit, as in a benchmark."""
    says_its_setting = tmp_path / "python"
    says_its_setting.write_text('#!/bin/sh\necho "$REPLACE_ETCD_AUDIT"\n')
    says_its_setting.chmod(0o755)
    monkeypatch.setattr(sys, "executable", str(says_its_setting))
    monkeypatch.setenv("REPLACE_ETCD_AUDIT", "sqlite:////the/real/one.db")
    process = worker(tmp_path)
    await process.start()
    await process.wait()
    assert process.last_words() == f"sqlite:///{tmp_path / 'audit.db'}"


def test_a_process_without_our_settings_keeps_out_of_the_home_directory(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv("REPLACE_ETCD_AUDIT")
    assert not Settings().audit.startswith(f"sqlite:///{Path.home() / '.local'}")
