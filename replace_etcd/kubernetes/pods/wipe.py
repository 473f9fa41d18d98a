"""The guarded wipe of etcd's data directory: the script, its trial, and a listing of what it would leave; no I/O.

If a running etcd loses its files, every health check passes until its next restart. So the script makes its own checks
inside the Pod, where a lost connection cannot separate the check from the deletion: the Pod's UID and the run token
must match the step input, and no process may hold the lock on `member/snap/db`. One atomic `mv` takes `member/` away
from a starting etcd before any of its files is deleted (docs/contributors/fencing.md, rule 4).

The scripts that later delete kept data are here, too. No script deletes a file that is not etcd's (`other_files.py`).
"""

import posixpath
import re
from dataclasses import dataclass, field
from enum import StrEnum

from replace_etcd.kubernetes.cluster import CommandResult, ReadOnly
from replace_etcd.kubernetes.pods.kept_data import (
    ANY_KEPT,
    DEFAULT_LOG,
    DESCRIBE,
    HISTORY,
    LAST_HISTORY,
    OLD_DATA,
    place_of_kept_data,
    recoveries_of,
)
from replace_etcd.kubernetes.pods.other_files import LISTED_FILES, SAVE, SIFT, escaped, other_files_directory
from replace_etcd.kubernetes.pods.utility_pod import DATA, STOPPED, data_directory, log_directory
from replace_etcd.models.failure import Failure
from replace_etcd.models.in_words import size_in_words
from replace_etcd.models.kept_data import OTHER_FILES
from replace_etcd.models.target import ReplacementTarget

TOOLS = ("sh", "mv", "rm", "find", "stat", "sleep", "mkdir", "rmdir", "du", "sort", "head")
TOOL_IS_MISSING, NOT_DELETABLE, NOT_FOUND = 3, 26, 27
REFUSALS = {
    21: "the utility Pod was replaced by another one",
    22: "an etcd is running on this directory",
    23: "member/ is not the directory that was there when the utility Pod became Ready",
    24: "the data directory is a link, or not on the volume",
    25: "another file system is mounted inside the data directory",
}


class Mode(StrEnum):
    """What the wipe script does after its guards: only test that the files can be deleted, or delete them."""

    TRY = "try"
    WIPE = "wipe"


def compact(script: str) -> str:
    """Return a script without comments and indentation: exec sends it in the URL, which proxies limit to 8 KiB."""
    lines = (line.strip() for line in script.splitlines())
    return "\n".join(line for line in lines if line and not line.startswith("#"))


# $1 data directory, $2 POD_UID, $3 run token, $4 inode of member/ ("" if there was none), $5 token of the attempt,
# $6 directory of the log ("" if it is member/wal),
# $7 the mode, for the reader of an audit log, $8 the directory that keeps the old data ("" to delete the data),
# $9 a file outside the data directory that is deleted, too ("" for none), $10 the directory for the other files
_GUARDS = rf"""
set -eu
export LC_ALL=C
dir=$1 inode=$4 aside=.replaced-$5 log=${{6:-}} old=${{8:-}} marker=${{9:-}}
others=${{10:-$dir/{OTHER_FILES}}}
[ "${{POD_UID:-}}" = "$2" ] && [ "${{RUN_TOKEN:-}}" = "$3" ] && [ ! -e {STOPPED} ] || exit 21
for path in "$dir" "${{log:-$dir}}" "${{old:-$dir}}" "$others" ${{marker:+"${{marker%/*}}"}}; do
  case $path in *..*) exit 24 ;; {DATA}|{DATA}/*) ;; *) exit 24 ;; esac
  # A path below a directory that this user cannot search would look as if it did not exist.
  while [ ! -e "$path" ] && [ ! -L "$path" ]; do path=${{path%/*}}; done
  real=$(cd "$path" && pwd -P) || exit {NOT_DELETABLE}
  [ "$real" = "$path" ] || exit 24
done
while read -r _ _ _ _ path _; do
  case $path in "$dir"/*|"${{log:-$dir}}"/*) echo "$path" >&2; exit 25 ;; esac
done </proc/self/mountinfo
[ -d "$log" ] || log=
entries() {{
  [ ! -d "$dir" ] || find "$dir" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name '{ANY_KEPT}' "$@"
}}
member=$dir/member db=$dir/member/snap/db
{SIFT}
has_lock() {{ command -v flock >/dev/null && [ -f "$db" ]; }}
"""
TRIAL = compact(
    rf"""
{_GUARDS}
for tool in {" ".join(TOOLS)}; do
  command -v $tool >/dev/null || {{ echo $tool >&2; exit {TOOL_IS_MISSING}; }}
done
# rmdir of a file and unlink of a directory always fail, but only after the kernel has checked everything that
# a deletion needs: the mount, permissions, capabilities, sticky bits, and the attributes immutable and append-only.
try() {{
  [ -d "$1" ] && [ ! -L "$1" ] || {{ rmdir "$1"; return; }}
  find "$1" -maxdepth 1 >/dev/null
  # Without unlink, which small images may lack, a directory is tried only by the files in it.
  ! command -v unlink >/dev/null || unlink "$1"
}}
try_move() {{
  try "$1"
  [ ! -d "$1" ] || [ -L "$1" ] || [ -w "$1" ] || echo "'$1': Permission denied"
  trial=$others-$aside
  [ ! -d "$others" ] || trial=$others/$aside
}}
problems=$(
  set +e
  {{
    rmdir "$dir/$aside"
    entries >/dev/null
    trial=
    sweep try try_move
    # A full volume has room for the directory once etcd's files are deleted.
    [ -z "$trial" ] || {{ why=$(mkdir "$trial" 2>&1) && rmdir "$trial"; }} ||
      case $why in *'No space'*|*'uota exceeded') ;; *) echo "$why" ;; esac
    [ -z "$marker" ] || [ ! -f "$marker" ] || rmdir "$marker"
    [ -z "$old" ] || {{ mkdir "$old-$5" && rmdir "$old-$5"; }}
    # The failed etcd may still hold the lock, and then flock prints nothing.
    ! has_lock || (flock -n 9 9<"$db")
  }} 2>&1 | while read -r line; do
    case $line in *'a directory'|*'No such file'*) ;; *[\'\"]': '*|[fs]*': '*) printf '%s\n' "$line" ;; esac
  done | head -n 5
)
[ -z "$problems" ] || {{ printf '%s\n' "$problems" >&2; exit {NOT_DELETABLE}; }}
[ ! -e "$member" ] || stat -c %i "$member"
"""
)
WIPE = compact(
    rf"""
{_GUARDS}
{SAVE}
logs() {{ [ ! -d "$log" ] || find "$log" -maxdepth 1 -name '*.wal'; }}
guard() {{ [ ! -e "$member" ] || [ "$(stat -c %i "$member")" = "$inode" ] || exit 23; }}
[ -z "$inode" ] || guard
if has_lock; then
  exec 9<"$db"
  flock -n 9 || exit 22
  # From here on only the member/ that is locked may be taken, and none that a starting etcd creates.
  inode=$(stat -c %i "$member")
else
  # Without a lock only the inode tells: a member/ that was not there at first must not be deleted.
  guard
fi
# What was kept is never overwritten: a later member/ is that of a pod that has started on the emptied directory.
keep() {{
  to=$1
  shift
  for file; do
    case ${{file##*/}} in lost+found|{ANY_KEPT}|.replaced-*) continue ;; esac
    [ ! -e "$file" ] || [ -e "$to/${{file##*/}}" ] || mv "$file" "$to"/
  done
}}
case $old in *{HISTORY})
  # Only a comparison makes data a history, so another member/ under the same name is a second history.
  if [ -n "$inode" ] && [ -e "$old/.complete" ] && [ "$(stat -c %i "$old/member")" != "$inode" ]; then
    old=${{old%{HISTORY}}}-$inode{HISTORY}
  fi
esac
[ -z "$old" ] || sweep : save
if [ -n "$old" ] && [ ! -e "$old/.complete" ] && [ -n "$(entries ! -name '.replaced-*'; logs)" ]; then
  mkdir -p "$old"
  keep "$old" "$member" "$dir"/* "$dir"/.[!.]* "$dir"/..?*
  [ ! -d "$log" ] || {{ mkdir -p "$old/.wal"; keep "$old/.wal" "$log"/*.wal; }}
  case $old in *{HISTORY})
    # The link only helps to find the data, so an image or a file system without links is no failure.
    mkdir -p "$old/${{old##*/}}"
    ln -sfn "${{old##*/}}" "${{old%/*}}/{LAST_HISTORY}" || :
  esac
  : >"$old/.complete"
  guard
fi
# A rename within one directory needs no inode, and a block only if other entries have filled the directory.
if [ -d "$member" ] && [ ! -L "$member" ] && ! mv "$member" "$dir/$aside"; then
  shed() {{ [ -d "$1" ] || [ "$1" = "$db" ] || rm -f "$1"; }}
  guard
  sweep shed :
  guard
  mv "$member" "$dir/$aside"
fi
[ -z "$marker" ] || rm -f "$marker"
sweep erase : "$member"
exec 9<&-
sweep erase save "$member"
[ ! -L "$member" ] && [ ! -f "$member" ] || save "$member"
left=$(entries; logs)
[ -z "$left" ] || {{ echo "these files are still there: $left" >&2; exit 1; }}
{DESCRIBE}
if [ -d "$old" ]; then cd "${{old%/*}}"; describe "${{old##*/}}" {DEFAULT_LOG}; fi
list_others
"""
)
"""The wipe. Its parts, from the top:

The guards, which `TRIAL` has too
    The Pod must be the run's, and `STOPPED` must not exist: the run creates that file before the new member starts, so
    a stale attempt cannot wipe the new member. Every path must lie on the volume and pass through no link, and nothing
    may be mounted inside the data directory. `entries` lists what has to leave that directory, `logs` a separate log.

`TRIAL`, which is a script of its own so that each fits into a URL
    It makes calls that fail in any case, and reads *why* they fail. The `case` ignores the expected errors: "Not a
    directory", "Is a directory" and "No such file". It reports the other errors about a quoted path, as in
    `rmdir: 'db': Permission denied`, and those of `find`, `flock` and `sh`, which `[fs]*` matches.

The lock
    A running etcd locks its database, so the script refuses unless it gets that lock. `guard` refuses if `member/` has
    another inode than expected, which means that a starting etcd has created it.

Keeping the data (`$8`)
    The other files leave first. `keep` moves the rest into `$old`, and `.complete` marks the end. A repetition
    completes an interrupted move.
    If `.complete` exists, another `member/` is normally what a pod has written to the emptied directory, and is
    deleted. But `-history` is asked for only after the run has examined this very `member/`, and has found that it may
    be the only copy of some writes. So it is kept as well, with its inode in the directory's name.

    A history gets the link `LAST_HISTORY`, and an empty subdirectory with the history's own name. In an image without a
    shell, an observation can only test whether a path exists; the subdirectory shows where the link leads.

The deletion
    `member/` is renamed to `.replaced-TOKEN`. On a full disk even that can fail, if the directory has no room for the
    longer name; the script then deletes etcd's files except the locked database, and tries again. etcd's files are
    deleted before the other files are moved, because their directory needs room. At the end nothing may be left, and
    the script describes the kept data and lists the other files.

tests/unit/kubernetes/test_wipe_on_file_systems.py runs these cases on real file systems.
"""
# `discard DIRECTORY LOG` deletes etcd's files in kept data, and saves the other files. The directory stays.
_DISCARD = rf"""
{SIFT}
{SAVE}
discard() {{
  [ ! -L "$1" ] || return 0
  dir=$1 log=$1/$2
  [ ! -d "$1/.wal" ] || log=$1/.wal
  rm -f "$1/.complete"
  sweep erase :
  sweep erase save
}}
"""
# $1 the directory that keeps the old data. The new member runs beside it, so no other name is accepted.
# $2 the log's path in a data directory.
DELETE_OLD_DATA = compact(
    rf"""
set -eu
case ${{1##*/}} in {OLD_DATA}?*) ;; *) exit 24 ;; esac
[ -d "$1" ] || exit {NOT_FOUND}
others=${{1%/*}}/{OTHER_FILES}
{_DISCARD}
discard "$1" "${{2:-{DEFAULT_LOG}}}"
rm -rf "$1"
list_others
"""
)
# $1 the directory beside the data, $2 the log's path in a data directory, then the paths to delete. A recovery's
# directory goes with its markers, and with the restored data that no member has used.
DELETE_KEPT_DATA = compact(
    rf"""
[ -e "$1" ] || exit 0
cd "$1" || exit
others=$1/{OTHER_FILES} inner=$2
shift 2
{_DISCARD}
for kept; do
  case $kept in
    {OLD_DATA}*) discard "./$kept" "$inner" ;;
    {recoveries_of("*")})
      for aside in "./${{kept%%/*}}"/*/old "./${{kept%%/*}}"/*/undone; do
        rm -f "$aside/moved" "$aside/exchanged" "$aside/marker"
        discard "$aside" log
      done ;;
    *) echo "$kept is not kept data" >&2; exit 1 ;;
  esac
  rm -rf "${{kept%%/*}}"
done
[ -e {LAST_HISTORY} ] || rm -f {LAST_HISTORY}
list_others
"""
)


def wipe_command(
    target: ReplacementTarget,
    mode: Mode,
    *,
    uid: str,
    run: str,
    token: str,
    inode: str = "",
    keeps_history: bool = False,
) -> list[str]:
    """Return the wipe command for a Pod that mounts the volume.

    `Mode.TRY` prints the inode of `member/`, if any. `Mode.WIPE` describes the directory that keeps the data, if any.

    With `target.keeps_old_data` the data is set aside until the new member is verified. `keeps_history` takes
    precedence, because it keeps the data for longer: under a name that only a person deletes.
    """
    old = old_data_directory(target) if target.keeps_old_data else ""
    old = old_data_directory(target) + HISTORY if keeps_history else old
    arguments = [data_directory(target), uid, run, inode, token, log_directory(target), mode.value, old]
    marker = posixpath.join(DATA, target.removal_marker) if target.removal_marker else ""
    others = posixpath.join(DATA, other_files_directory(target.data_path))
    words = ["/bin/sh", "-c", TRIAL if mode is Mode.TRY else WIPE, "sh", *arguments, marker, others]
    return ReadOnly(words) if mode is Mode.TRY else words


def deletion_command(target: ReplacementTarget, directory: str) -> list[str]:
    """Return the command that deletes the old data, for a container that has that data in `directory`."""
    log = posixpath.relpath(target.inner_log_path, target.data_path) if target.inner_log_path else DEFAULT_LOG
    return ["/bin/sh", "-c", DELETE_OLD_DATA, "sh", directory, log]


def old_data_directory(target: ReplacementTarget, directory: str = "") -> str:
    """Return the directory that keeps the old data, in our Pods or in a container whose data is in `directory`."""
    place = place_of_kept_data(directory or data_directory(target), target.data_path)
    return posixpath.join(place, f"{OLD_DATA}{target.member_id}")


def old_data_on_volume(target: ReplacementTarget, suffix: str = "") -> str:
    """Describe where the old data is kept, for messages: the path on the volume, and the volume's name."""
    return f"{posixpath.relpath(old_data_directory(target), DATA)}{suffix} on {target.data_volume}"


def why_not_wiped(answer: CommandResult) -> Failure:
    """Return why the wipe script refused or failed, including its error output."""
    said = "; ".join(answer.stderr.strip().splitlines())[:600]
    printable = "".join(character if character.isprintable() else "?" for character in said)
    if answer.exit_code == TOOL_IS_MISSING:
        return Failure(cause=f"the image has no {printable}")
    if answer.exit_code in REFUSALS:
        return Failure(cause=REFUSALS[answer.exit_code], said=printable)
    return Failure(cause=printable or f"exit code {answer.exit_code}")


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
