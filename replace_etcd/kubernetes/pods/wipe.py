"""The guarded wipe of etcd's data directory: one script for the activity, its trial, and manual use; no I/O.

If a running etcd loses its files, every health check passes until its next restart. So the script makes its own checks
inside the Pod, where a lost connection cannot separate the check from the deletion: the Pod's UID and the run token
must match the step input, and no process may hold the lock on `member/snap/db`. One atomic `mv` takes `member/` away
from a starting etcd before any of its files is deleted (docs/contributors/fencing.md, rule 4).
"""

import posixpath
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
)
from replace_etcd.kubernetes.pods.utility_pod import DATA, STOPPED, data_directory, log_directory
from replace_etcd.models.failure import Failure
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
# $6 directory of the log ("" if it is in the data directory), of which only the files of etcd are deleted,
# $7 the mode, $8 the directory that keeps the old data ("" to delete the data),
# $9 a file outside the data directory that is deleted, too ("" for none)
WIPE = compact(
    rf"""
set -eu
export LC_ALL=C
dir=$1 inode=$4 aside=.replaced-$5 log=${{6:-}} mode=${{7:-wipe}} old=${{8:-}} marker=${{9:-}}
[ "${{POD_UID:-}}" = "$2" ] && [ "${{RUN_TOKEN:-}}" = "$3" ] && [ ! -e {STOPPED} ] || exit 21
for path in "$dir" "${{log:-$dir}}" "${{old:-$dir}}" ${{marker:+"${{marker%/*}}"}}; do
  case $path in *..*) exit 24 ;; {DATA}|{DATA}/*) ;; *) exit 24 ;; esac
  # A path below a directory that this user cannot search would look as if it did not exist.
  while [ ! -e "$path" ] && [ ! -L "$path" ]; do path=${{path%/*}}; done
  real=$(cd "$path" && pwd -P) || exit {NOT_DELETABLE}
  [ "$real" = "$path" ] || exit 24
done
while read -r _ _ _ _ path _; do
  case $path in "$dir"/*) echo "$path" >&2; exit 25 ;; esac
done </proc/self/mountinfo
[ -d "$log" ] || log=
entries() {{
  [ ! -d "$dir" ] || find "$dir" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name '{ANY_KEPT}' "$@"
}}
logs() {{ [ -z "$log" ] || find "$log" -maxdepth 1 -name '*.wal' "$@"; }}
member=$dir/member db=$dir/member/snap/db
has_lock() {{ command -v flock >/dev/null && [ -f "$db" ]; }}

if [ "$mode" = try ]; then
  for tool in {" ".join(TOOLS)}; do
    command -v $tool >/dev/null || {{ echo $tool >&2; exit {TOOL_IS_MISSING}; }}
  done
  tree() {{ find "$dir" -mindepth 1 '(' -path "$dir/lost+found" -o -path "$dir/{ANY_KEPT}" ')' -prune -o "$@"; }}
  # rmdir of a file and unlink of a directory always fail, but only after the kernel has checked everything that
  # a deletion needs: the mount, permissions, capabilities, sticky bits, and the attributes immutable and append-only.
  problems=$(
    set +e
    {{
      rmdir "$dir/$aside"
      # Without unlink, which small images may lack, a directory is tried only by the files in it.
      ! command -v unlink >/dev/null || tree -type d -exec unlink {{}} ';'
      tree ! -type d -exec rmdir {{}} +
      logs ! -type d -exec rmdir {{}} +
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
  exit
fi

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
if [ -n "$old" ] && [ ! -e "$old/.complete" ] && [ -n "$(entries ! -name '.replaced-*'; logs)" ]; then
  mkdir -p "$old" ${{log:+"$old/.wal"}}
  keep "$old" "$member" "$dir"/* "$dir"/.[!.]* "$dir"/..?*
  [ -z "$log" ] || keep "$old/.wal" "$log"/*.wal
  case $old in *{HISTORY})
    # The link only helps to find the data, so an image or a file system without links is no failure.
    mkdir -p "$old/${{old##*/}}"
    ln -sfn "${{old##*/}}" "${{old%/*}}/{LAST_HISTORY}" || :
  esac
  : >"$old/.complete"
  guard
fi
# A rename within one directory needs no inode, and a block only if other entries have filled the directory.
if {{ [ -e "$member" ] || [ -L "$member" ]; }} && ! mv "$member" "$dir/$aside"; then
  entries ! -name member -exec rm -rf {{}} +
  guard
  mv "$member" "$dir/$aside"
fi
logs -exec rm -f {{}} +
[ -z "$marker" ] || rm -f "$marker"
entries ! -type d -exec rm -f {{}} +
entries ! -name member ! -name '.replaced-*' -exec sh -c 'mv "$1" "$2-$$" || rm -rf "$1"' sh {{}} "$dir/$aside" ';'
exec 9<&-
entries -name '.replaced-*' -exec rm -rf {{}} +
left=$(entries; logs)
[ -z "$left" ] || {{ echo "these files are still there: $left" >&2; exit 1; }}
{DESCRIBE}
if [ -d "$old" ]; then cd "${{old%/*}}"; describe "${{old##*/}}" {DEFAULT_LOG}; fi
"""
)
"""The wipe. Its parts, from the top:

Guards of both modes
    The Pod must be the run's, and `STOPPED` must not exist: the run creates that file before the new member starts, so
    a stale attempt cannot wipe the new member. Every path must lie on the volume and pass through no link, and nothing
    may be mounted inside the data directory. `entries` lists what the wipe has to remove there, `logs` a separate log.

The trial (`try`)
    It makes calls that fail in any case, and reads *why* they fail. The `case` ignores the expected errors: "Not a
    directory", "Is a directory" and "No such file". It reports the other errors about a quoted path, as in
    `rmdir: 'db': Permission denied`, and those of `find`, `flock` and `sh`, which `[fs]*` matches.

The lock
    A running etcd locks its database, so the script refuses unless it gets that lock. `guard` refuses if `member/` has
    another inode than expected, which means that a starting etcd has created it.

Keeping the data (`$8`)
    `keep` moves the files into `$old`, and `.complete` marks the end. A repetition completes an interrupted move.
    If `.complete` exists, another `member/` is normally what a pod has written to the emptied directory, and is
    deleted. But `-history` is asked for only after the run has examined this very `member/`, and has found that it may
    be the only copy of some writes. So it is kept as well, with its inode in the directory's name.

    A history gets the link `LAST_HISTORY`, and an empty subdirectory with the history's own name. In an image without a
    shell, `observation/kept_data.py` can only test whether a path exists; the subdirectory shows where the link leads.

The deletion
    `member/` is renamed to `.replaced-TOKEN`. On a full disk even that can fail, if the directory has no room for the
    longer name; the script then deletes the other entries, and tries again. Plain files are deleted next. Every other
    directory is renamed like `member/`, so that the slow `rm -rf` works only on names that no etcd uses; a directory
    that cannot be renamed is deleted in place. At the end nothing may be left, and the kept data is described.

tests/unit/kubernetes/test_wipe_on_file_systems.py runs these cases on real file systems.
"""
# $1 the directory that keeps the old data. The new member runs beside it, so no other name is accepted.
DELETE_OLD_DATA = compact(
    rf"""
case ${{1##*/}} in {OLD_DATA}?*) ;; *) exit 24 ;; esac
[ -d "$1" ] || exit {NOT_FOUND}
rm -rf "$1"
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
    marker = [posixpath.join(DATA, target.removal_marker)] if target.removal_marker else []
    words = ["/bin/sh", "-c", WIPE, "sh", *arguments, *marker]
    return ReadOnly(words) if mode is Mode.TRY else words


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
