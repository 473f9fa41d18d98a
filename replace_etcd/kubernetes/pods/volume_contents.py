"""A read-only script, and its parser, that lists the failed member's volume and the free space after a wipe."""

import re
from dataclasses import dataclass, field

from replace_etcd.kubernetes.pods.kept_data import ANY_KEPT
from replace_etcd.kubernetes.pods.other_files import LISTED_FILES, SIFT, escaped
from replace_etcd.kubernetes.pods.wipe import compact
from replace_etcd.models.in_words import size_in_words

# $1 root of the volume, $2 data directory, $3 directory of the log ("" if it is member/wal). It prints
# `space BLOCK_SIZE BLOCKS FREE INODES FREE_INODES`, `freed BYTES INODES`, `KIND KIB<tab>PATH` and `count KIND NUMBER`.
CONTENTS = compact(
    rf"""
export LC_ALL=C
root=$1 dir=$2 log=$3
for tool in find stat du sort head; do command -v $tool >/dev/null || exit 3; done
stat -f -c 'space %S %b %a %c %d' "$root" || exit
exec 2>/dev/null
entries() {{ place=$1; shift; find "$place" -mindepth 1 -maxdepth 1 ! -name lost+found "$@"; }}
{SIFT}
blocks() {{ stat -c '%b %B %h %F' "$1"; }}
sweep blocks : | {{
  bytes=0 count=0
  while read -r blocks size links kind; do
    # A file that has another name stays on the volume.
    [ "$kind" = directory ] || [ "$links" = 1 ] || continue
    bytes=$((bytes + blocks * size)) count=$((count + 1))
  done
  echo "freed $bytes $count"
}}
# Every line gets a prefix, so that a name with a line break cannot pass for another line of the output.
largest() {{
  sort -rn | {{
    count=0
    while read -r line; do
      count=$((count + 1))
      [ $count -gt {LISTED_FILES} ] || printf '%s %s\n' "$1" "$line"
    done
    echo "count $1 $count"
  }}
}}
sweep : 'du -sk' | largest moved
{{
  entries "$dir" -name '{ANY_KEPT}' -exec du -sk {{}} +
  path=$dir
  while [ ${{#path}} -gt ${{#root}} ]; do
    entries "${{path%/*}}" ! -path "$path" ! -path "$log" -exec du -sk {{}} +
    path=${{path%/*}}
  done
}} | largest staying
[ -e "$dir/member" ] ||
  find "$root" -maxdepth 6 -type d -path '*/member/wal' ! -path '*/.replaced-*' ! -path '*/{ANY_KEPT}' \
  -exec du -sk {{}} + | largest elsewhere
"""
)
_FILE = re.compile(r"(moved|staying|elsewhere) (\d+)\t(.*)")


@dataclass
class Files:
    """One category of files on the volume: the largest entries with their sizes in bytes, and the total count."""

    largest: list[tuple[str, int]] = field(default_factory=list)
    count: int = 0

    def __str__(self) -> str:
        listed = ", ".join(f"{name} ({size_in_words(size)})" for name, size in self.largest)
        more = self.count - len(self.largest)
        return f"{listed}, and {more} more" if more > 0 else listed


@dataclass(frozen=True)
class VolumeContents:
    """The space and the files of a volume. Sizes are in bytes; `free_inodes` is None if inodes are not limited."""

    size: int
    free: int
    free_inodes: int | None
    freed: int
    """The bytes that a wipe frees if it deletes the data."""
    freed_inodes: int
    moved: Files
    """Entries among etcd's files that are not etcd's, and that a wipe moves."""
    staying: Files
    """Entries that no wipe touches."""
    elsewhere: Files
    """WAL directories elsewhere on the volume; searched only if the data directory has no `member/`."""


def contents_command(root: str, directory: str, log: str = "") -> list[str]:
    """Return the command that lists the volume, for a container that mounts the volume at `root`."""
    return ["/bin/sh", "-c", CONTENTS, "sh", root, directory, log]


def parse_contents(output: str, root: str) -> VolumeContents:
    """Parse the output of `contents_command`; raise `ValueError` if it is incomplete."""
    files = {kind: Files() for kind in ("moved", "staying", "elsewhere")}
    numbers: dict[str, list[int]] = {}
    for line in output.split("\n"):
        kind, *words = line.split(" ")
        if found := _FILE.fullmatch(line):
            name = escaped(found[3].removeprefix(f"{root}/"))
            files[kind].largest.append((name, int(found[2]) * 1024))
        elif kind == "count":
            files[words[0]].count = int(words[1])
        elif kind in ("space", "freed"):
            numbers[kind] = [int(word) for word in words]
    if len(numbers) < 2:
        raise ValueError(f"unexpected output: {output[:200]!r}")
    block, blocks, available, inodes, free_inodes = numbers["space"]
    freed, freed_inodes = numbers["freed"]
    return VolumeContents(
        block * blocks, block * available, free_inodes if inodes else None, freed, freed_inodes, **files
    )
