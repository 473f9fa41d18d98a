"""Runs the command line as `python -m replace_etcd.cli`, for when the script `replace-etcd` is not on PATH."""

from replace_etcd.cli import main

main()
