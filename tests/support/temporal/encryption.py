"""Keys for payload encryption, and a Temporal client that uses them."""

import base64
import os
from pathlib import Path

from temporalio.client import Client

from replace_etcd.temporal.encryption import Encryption, KeyFile, data_converter


def line(key_id: str) -> str:
    """Return a new key as a line of a key file."""
    return f"{key_id} {base64.b64encode(os.urandom(32)).decode()}\n"


def encrypting(client: Client, keys: Path) -> Client:
    """Return a client on the same connection that encrypts with the keys in this file."""
    converter = data_converter(Encryption(KeyFile(keys)), encrypts=True)
    return Client(**client.config() | {"data_converter": converter})
