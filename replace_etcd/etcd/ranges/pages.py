"""Reads one range of keys from one member, and reduces it to a digest.

The digest is computed in the pod if its image has the tools, so that a slow line to the API server carries no value.
"""

import base64
import hashlib
import json
import re
from typing import Any

from replace_etcd.etcd.client import EtcdClient, Place
from replace_etcd.etcd.command_results import error_message
from replace_etcd.etcd.etcdctl import MemberStatus, survives_cancelled_txn
from replace_etcd.etcd.ranges.walk import KeyRange, Page
from replace_etcd.etcd.running_member import printable_prefix
from replace_etcd.etcd.sample.reads import READ_SECONDS, Compacted, Version, filtered_by, version_of
from replace_etcd.kubernetes.cluster import ReadOnly
from replace_etcd.models.errors import CommandFailed, NotYet

# Base64 has no brace and no bracket. So each record is one object of the JSON, and "]" ends the last key.
SUMMARIZE = filtered_by(r"""BEGIN { RS = "{"; hash = "sha256sum"; printf "" | hash }
function number(text, name) {
  return match(text, "\"" name "\":[0-9]+") ? substr(text, RSTART + length(name) + 3, RLENGTH - length(name) - 3) : 0
}
substr($0, 1, 7) == "\"key\":\"" {
  item = $0
  if ((end = index(item, "]")) > 0) { rest = substr(item, end); item = substr(item, 1, end) }
  print item | hash
  keys++; size += length(item); last = substr(item, 8, index(item, ",") - 9)
  next
}
!revision { revision = number($0, "revision") }
END {
  close(hash)
  printf "%.0f %.0f %s %s :%s\n", keys, size, number(rest, "count"), revision, last
}""")
"""Replaces the JSON of a range with the text that `_SUMMARY` matches."""
_SUMMARY = re.compile(r"([0-9a-f]{64})\s+-\n(\d+) (\d+) (\d+) ([1-9]\d*) :([A-Za-z0-9+/=]*)\n")
BYTES_PER_CHARACTER = 3 / 4
LONGEST_ARGUMENT = 2000
"""The arguments of an exec are part of a URL, whose length a proxy may limit."""


class RangeReader:
    """Reads the ranges of one member. The reads are serializable, so they involve no other member."""

    def __init__(self, etcd: EtcdClient, place: Place, pod: str, status: MemberStatus) -> None:
        self._etcd = etcd
        self._place = place
        self._pod = pod
        self._version = status.version

    async def page(self, keys: KeyRange, revision: int) -> Page:
        """Return the digest of a range. Equal digests prove equal data, but different images may digest differently."""
        has_shell = self._place.user_cluster not in self._etcd.tools.without_shell
        output = await self._read(keys, revision, ["sh", "-c", SUMMARIZE, "sh"] if has_shell else [])
        if summary := _SUMMARY.fullmatch(output):
            number, characters, count, newest = map(int, summary.group(2, 3, 4, 5))
            digest, last_key = summary[1], base64.b64decode(summary[6])
        else:
            response = self._parsed(output)
            versions = _versions_in(response)
            number, characters = len(versions), len(output)
            count, newest = response.get("count", 0), response["header"]["revision"]
            digest = hashlib.sha256(repr(versions).encode()).hexdigest()
            last_key = versions[-1].key if versions else b""
        if number != min(keys.limit, count):
            raise NotYet(f"{self._pod} has returned {number} keys of a range that has {count}")
        return Page(digest, number, last_key, int(characters * BYTES_PER_CHARACTER), count, newest)

    async def versions(self, keys: KeyRange, revision: int) -> list[Version]:
        """Return each key of a range with its own digest. The values cross the network for that."""
        return _versions_in(self._parsed(await self._read(keys, revision, [])))

    async def _read(self, keys: KeyRange, revision: int, shell: list[str]) -> str:
        """Return the output. An error never quotes the output, because it contains values."""
        question, stdin = self._request(keys, revision)
        answer = await self._etcd.run(
            self._place,
            self._pod,
            [question[0], "-w", "json", *question[1:]],
            seconds=READ_SECONDS,
            wrap=lambda words: ReadOnly([*shell, *words], stdin=stdin),
        )
        if "has been compacted" in answer.stderr:
            raise Compacted(f"{self._pod} has compacted the revision")
        if answer.exit_code:
            raise CommandFailed(
                f"etcdctl get for {self._pod}", answer.exit_code, error_message(answer.stderr)
            )
        return answer.stdout

    def _request(self, keys: KeyRange, revision: int) -> tuple[list[str], bytes]:
        """Return the arguments and the input of `etcdctl`. An argument is text, but a transaction can name any key."""
        get = ["get", "--consistency=s", f"--rev={revision}", f"--limit={keys.limit}"]
        get += ["--"] if keys.end else ["--from-key", "--"]
        bounds = [keys.start, keys.end] if keys.end else [keys.start]
        if all(printable_prefix(key[:LONGEST_ARGUMENT]).encode() == key for key in bounds):
            return [*get, *(key.decode() for key in bounds)], b""
        if not survives_cancelled_txn(self._version):
            raise NotYet(f"binary or very long keys need a transaction, which can crash etcd {self._version}")
        quoted = ['"' + "".join(rf"\x{byte:02x}" for byte in key) + '"' for key in bounds]
        return ["txn"], f"\n{' '.join([*get, *quoted])}\n\n\n".encode()

    def _parsed(self, output: str) -> Any:
        try:
            response = json.loads(output)
        except ValueError:
            raise NotYet(f"the response of {self._pod} to a range of keys is incomplete") from None
        if "responses" not in response:
            return response
        (of_range,) = response["responses"][0]["Response"].values()  # the field's name depends on the release
        return of_range | {"header": response["header"]}


def _versions_in(response: Any) -> list[Version]:
    return [version_of(item) for item in response.get("kvs") or []]
