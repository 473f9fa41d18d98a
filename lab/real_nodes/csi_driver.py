"""The node service of the lab's CSI driver: a program that registers with its node's kubelet, and mounts disks.

A disk is a directory that every node can reach. The kubelet asks for it only after the attach/detach controller has
attached it; `provisioner` is the other half of the driver. The field numbers are those of CSI's `csi.proto` and of the
kubelet's `pluginregistration/v1/api.proto`. Arguments: driver, node, ZONE_LABEL=ZONE, the folder of the disks.
"""

import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import grpc
from google.protobuf.empty_pb2 import Empty
from google.protobuf.unknown_fields import UnknownFieldSet

REGISTRY = Path("/var/lib/kubelet/plugins_registry")
LENGTH_DELIMITED = 2
Request = dict[int, bytes]
"""The strings of a message, by field number."""


def encode(fields: dict[int, str | bytes]) -> bytes:
    """Encode strings and nested messages. Each must be shorter than 128 bytes, so that its length is one byte."""
    message = b""
    for number, value in fields.items():
        data = value.encode() if isinstance(value, str) else value
        message += bytes([number << 3 | LENGTH_DELIMITED, len(data)]) + data
    return message


def decode(message: bytes) -> Request:
    """Read a message without its schema."""
    unknown = UnknownFieldSet(Empty.FromString(message))
    fields = [unknown[index] for index in range(len(unknown))]
    return {field.field_number: field.data for field in fields if field.wire_type == LENGTH_DELIMITED}


@dataclass(frozen=True)
class Driver:
    """The answers to the kubelet's calls."""

    name: str
    node: str
    zone: str
    disks: Path

    @property
    def socket(self) -> Path:
        """Where the kubelet looks for plugins; the same socket serves the node service."""
        return REGISTRY / f"{self.name}.sock"

    def get_info(self, _: Request) -> bytes:
        """Return the plugin's type, name, endpoint and version of CSI."""
        return encode({1: "CSIPlugin", 2: self.name, 3: str(self.socket), 4: "1.0.0"})

    def node_get_info(self, _: Request) -> bytes:
        """Return the node's ID and its topology, which the kubelet turns into a label."""
        label, _separator, zone = self.zone.partition("=")
        segment = encode({1: label, 2: zone})
        return encode({1: self.node, 3: encode({1: segment})})

    def publish(self, request: Request) -> bytes:
        """Mount a disk for a pod."""
        disk = self.disks / request[1].decode()
        target = Path(request[4].decode())
        target.mkdir(parents=True, exist_ok=True)
        if not _is_mounted(target):
            subprocess.run(["mount", "--bind", disk, target], check=True)
        return b""

    def unpublish(self, request: Request) -> bytes:
        """Unmount a pod's disk."""
        target = Path(request[2].decode())
        if _is_mounted(target):
            subprocess.run(["umount", target], check=True)
        if target.exists():
            target.rmdir()
        return b""


def _is_mounted(path: Path) -> bool:
    """`os.path.ismount` does not see a bind mount within one file system."""
    return os.fspath(path) in Path("/proc/self/mounts").read_text().split()


def _empty(_: Request) -> bytes:
    return b""


def _call(method: Callable[[Request], bytes], message: bytes, _context: object) -> bytes:
    return method(decode(message))


def main() -> None:
    """Serve until the node is turned off."""
    name, node, zone, disks = sys.argv[1:]
    driver = Driver(name, node, zone, Path(disks))
    services: dict[str, dict[str, Callable[[Request], bytes]]] = {
        "pluginregistration.Registration": {"GetInfo": driver.get_info, "NotifyRegistrationStatus": _empty},
        "csi.v1.Node": {
            "NodeGetInfo": driver.node_get_info,
            "NodeGetCapabilities": _empty,
            "NodePublishVolume": driver.publish,
            "NodeUnpublishVolume": driver.unpublish,
        },
    }
    server = grpc.server(ThreadPoolExecutor(max_workers=1))
    for service, methods in services.items():
        handlers = {
            method: grpc.unary_unary_rpc_method_handler(partial(_call, answer))
            for method, answer in methods.items()
        }
        server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler(service, handlers)])
    REGISTRY.mkdir(parents=True, exist_ok=True)
    server.add_insecure_port(f"unix:{driver.socket}")
    server.start()
    server.wait_for_termination()


if __name__ == "__main__":
    main()
