"""Serves a worker's metrics, and reads them as Prometheus does."""

import asyncio
import re
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
from temporalio.client import Client
from temporalio.contrib.pydantic import pydantic_data_converter

from lab.control_plane.serving import LOOPBACK, reserve_port
from lab.temporal_server import TemporalServer
from replace_etcd.shared_worker.monitoring import collector
from replace_etcd.shared_worker.monitoring.gauges import serve_metrics
from replace_etcd.temporal.service import register_search_attributes


def free_address() -> str:
    with reserve_port() as reserved:
        return f"{LOOPBACK}:{reserved.getsockname()[1]}"


class Process:
    """The metrics endpoint of a worker's process, as Prometheus reads it."""

    def __init__(self, address: str, client: Client) -> None:
        self.client = client
        self._address = address

    async def metrics(self) -> dict[str, float]:
        """The metrics by name and label, without the label for the task queue."""
        async with aiohttp.ClientSession() as session, session.get(f"http://{self._address}/metrics") as page:
            text = re.sub(r'task_queue="\w+",?', "", await page.text()).replace(",}", "}")
        return {name: float(value) for name, value in re.findall(r"^([a-z]\S*) (\S+)$", text, re.MULTILINE)}

    async def until(self, series: str) -> dict[str, float]:
        """Wait until one metric is no longer 0, and return all metrics of the next reading."""
        await self.after(series, 0.0)
        return await self.after('replace_etcd_read_timestamp_seconds{source="replacements"}', time.time())

    async def after(self, series: str, more_than: float) -> dict[str, float]:
        """Wait until one metric exceeds a value, and return all metrics."""
        async with asyncio.timeout(120):
            while True:
                metrics = await self.metrics()
                if metrics.get(series, 0.0) > more_than:
                    return metrics
                await asyncio.sleep(0.1)


@asynccontextmanager
async def process(server: TemporalServer, namespace: str, task_queue: str) -> AsyncIterator[Process]:
    """A process with the metrics set up as in `worker.py`."""
    address = free_address()
    runtime = serve_metrics(address)
    client = await Client.connect(
        server.address, namespace=namespace, data_converter=pydantic_data_converter, runtime=runtime
    )
    await register_search_attributes(client)
    async with collector.collecting(client, task_queue, runtime):
        yield Process(address, client)
