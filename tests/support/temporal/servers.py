"""Temporal servers that outlive the event loop of each test."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab.temporal_server import TemporalServer, running_temporal

ANOTHER_NAMESPACE = "another"


@contextmanager
def running(directory: Path, namespaces: Sequence[str] = ()) -> Iterator[TemporalServer]:
    """Run a server with the namespace `default` and these others. Each namespace uses CPU time even when idle."""
    with asyncio.Runner() as runner:
        context = running_temporal(directory, namespaces=namespaces)
        started = runner.run(context.__aenter__())
        try:
            yield started
        finally:
            runner.run(context.__aexit__(None, None, None))


@pytest.fixture(scope="session")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[TemporalServer]:
    """One server for each pytest process, because an idle server uses as much CPU time as many tests do."""
    with running(tmp_path_factory.mktemp("temporal"), [ANOTHER_NAMESPACE]) as started:
        yield started
