"""Tests of `replace_etcd.recovery`."""
