#!/bin/sh
# Reports why the worker cannot read a file: check-files.sh WHAT FILE NAME_ON_THE_HOST ...
# A file whose NAME_ON_THE_HOST is empty is not in use, and is skipped.
set -eu

# The owner is read in the container, because a rootless engine maps the host's users to other IDs.
remedy_for_unreadable() {
  owner=$(stat -L -c %u:%g "$1")
  case "$(stat -L -c %A "$1") $owner" in
    ?-*) echo "let its owner read it, with chmod u+r" ;;
    *" 65534:"*) echo "name a copy that you own" ;; # the ID of every owner that the engine does not map
    *) echo "set WORKER_USER=$owner in .env, which is its owner in the container" ;;
  esac
}

while [ $# -ge 3 ]; do
  what=$1 file=$2 name=$3
  shift 3
  problem=
  if [ -z "$name" ]; then
    continue
  elif [ -d "$file" ] && [ -z "$(ls -A "$file")" ]; then # some engines create a missing mount source as a directory
    problem="is an empty folder: delete it, and name a file that exists"
  elif [ -d "$file" ]; then
    problem="is a folder: name the file in it"
  elif [ ! -e "$file" ]; then
    problem="does not exist"
  elif [ ! -r "$file" ]; then
    problem="is not readable by user $(id -u): $(remedy_for_unreadable "$file")"
  elif [ ! -s "$file" ]; then
    problem="is empty"
  fi
  if [ -n "$problem" ]; then
    echo "The $what $name $problem." >&2
    exit 1
  fi
  echo "The worker uses the $what $name."
done
