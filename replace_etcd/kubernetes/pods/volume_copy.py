"""The init container that gives a rehearsal a copy of the files that the new member will find on its volume; no I/O.

A start script may take a file of its own for a sign of data. Only this container mounts the member's volume, read-only,
so no script can change an original. Scripts mostly test whether a file exists, or read a short file, and the node may
have little room. So the copy has the beginning of the first files, and only the names of further files.
"""

import posixpath

from replace_etcd.kubernetes.objects import Pod, Volume
from replace_etcd.kubernetes.pods.kept_data import ANY_KEPT
from replace_etcd.kubernetes.pods.other_files import SIFT, other_files_directory
from replace_etcd.kubernetes.pods.wipe import compact
from replace_etcd.kubernetes.pods.wrapper import unexpanded
from replace_etcd.models.target import ReplacementTarget

NAME = "replace-etcd-copy"
"""The name of the init container, and of the member's volume in the Pod."""
ORIGINAL, COPY, SCRATCH = (f"/{NAME}/{name}" for name in ("original", "copy", "scratch"))
EMPTY, SAMPLE = f"{SCRATCH}/empty", f"{SCRATCH}/sample"
FILES, FILE_BYTES, ENTRIES = 256, 128 * 1024, 10_000

# The paths are below the volume's root: $1 the data directory, $2 the log's directory, $3 the removal marker, $4 the
# directory for the other files. $5 is the old member's ID. The script needs only the `cp` that the wrapper needs, too.
SCRIPT = compact(
    rf"""
cd {ORIGINAL} || exit
dir=$1 log=$2 marker=$3 others=$4 id=$5 files=0 entries=0
umask 0
ulimit -f {FILE_BYTES // 512}
trap '' XFSZ
make_directory() {{ [ -d "{COPY}/$1" ] || cp -R {EMPTY} "{COPY}/$1" || exit; }}
is_wiped() {{
  case $1 in "$dir"|"$marker") return 0 ;; "$dir"/lost+found|"$dir"/{ANY_KEPT}) return 1 ;; esac
  [ "${{1%/*}}" = "$dir" ] || [ "${{1%/*}}" = "$log" ]
}}
# The run deletes a file beside the data directory that has only the old member's ID.
has_old_id() {{
  [ -n "$id" ] && [ "${{1%/*}}" = "${{dir%/*}}" ] && [ -f "$1" ] && [ ! -L "$1" ] || return 1
  # The original may be one line of gigabytes, so its shortened copy is read.
  : >{SAMPLE}
  cp "$1" {SAMPLE}
  {{ read -r line; [ "$line" = "$id" ] && ! read -r line && [ -z "$line" ]; }} <{SAMPLE}
}}
# The arguments are a queue of directories, so that the files near the root come first.
set -- .
while [ $# -gt 0 ]; do
  for path in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    [ -e "$path" ] || [ -L "$path" ] || continue
    ! is_wiped "$path" || continue
    [ $files -ge {FILES} ] || ! has_old_id "$path" 2>/dev/null || continue
    [ $((entries += 1)) -le {ENTRIES} ] || break 2
    if [ -d "$path" ] && [ ! -L "$path" ]; then
      make_directory "$path"
      set -- "$@" "$path"
    else
      # cp fails at the limit of the size, and for a file that etcd's user may not read either.
      [ $((files += 1)) -gt {FILES} ] || cp -pPR "$path" "{COPY}/$path" 2>/dev/null
      [ -e "{COPY}/$path" ] || [ -L "{COPY}/$path" ] || : >"{COPY}/$path"
    fi
  done
  shift
done
{SIFT}
is_moved() {{ make_directory "$others"; }}
sweep : is_moved
"""
)


def with_copy(pod: Pod, target: ReplacementTarget, original: Volume) -> Pod:
    """Return the Pod whose first init container fills the emptyDir that stands in for the volume `original`."""
    etcd = pod.container_spec(target.container)
    log = target.log_path or target.inner_log_path
    paths = [target.data_path, log, target.removal_marker, other_files_directory(target.data_path)]
    arguments = [path if path in ("", ".") else posixpath.join(".", path) for path in paths]
    scratch = f"{NAME}-scratch"
    container = {
        "name": NAME,
        **etcd.only("image", "imagePullPolicy", "securityContext", "resources"),
        "command": [*map(unexpanded, ["/bin/sh", "-c", SCRIPT, "sh", *arguments, target.member_id])],
        "volumeMounts": [
            {"name": NAME, "mountPath": ORIGINAL, "readOnly": True},
            {"name": original.name, "mountPath": COPY},
            {"name": scratch, "mountPath": SCRATCH},
            {"name": scratch, "mountPath": EMPTY, "subPath": "empty"},  # the kubelet creates it
        ],
        "terminationMessagePolicy": "FallbackToLogsOnError",
    }
    return (
        pod.with_spec({"initContainers": [container, *(each.json for each in pod.init_containers)]})
        .with_volume(original.json | {"name": NAME})
        .with_volume({"name": scratch, "emptyDir": {}})
    )
