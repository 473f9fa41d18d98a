"""Tests of `replace_etcd.membership`."""
