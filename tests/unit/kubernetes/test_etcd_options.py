"""`EtcdOptions` follows etcd's own rules, and keeps nothing but etcd's options."""

import pytest

from replace_etcd.kubernetes.shapes.etcd_options import UNKNOWN, EtcdOptions


@pytest.mark.parametrize(
    "arguments",
    [
        "--data-dir=/data",
        "-data-dir /data",
        "--data-dir /other --data-dir /data",
        "--auto-tls --data-dir /data",
        "--enable-pprof --data-dir /data",
        "--log-level info --data-dir /data/",
        "--data-dir /data --initial-cluster-token --data-dir=/other",
        "--data-dir /data -- --data-dir /other",
        "--data-dir ../data",
    ],
)
def test_flags_are_read_as_go_reads_them(arguments: str) -> None:
    assert EtcdOptions.of_process(arguments.split(), {}, "/home").data_directory == "/data"


def test_variables_set_what_no_flag_sets() -> None:
    options = EtcdOptions.of_process(["--name=a"], {"ETCD_NAME": "b", "ETCD_AUTO_TLS": "1"}, "/home")
    assert (options.name, options.is_on("auto-tls")) == ("a", True)
    assert options.data_directory == "/home/a.etcd"


def test_not_set_differs_from_unknown() -> None:
    started, unknown = EtcdOptions.of_process([], {}), EtcdOptions()
    assert (started.name, started.initial_cluster_state, started.wal_directory) == ("default", "new", "")
    assert started.data_directory is UNKNOWN  # relative to a directory that is not known
    assert {unknown.name, unknown.initial_cluster_state, unknown.wal_directory} == {UNKNOWN}
    assert started.is_unset("cert-file")
    assert not unknown.is_unset("cert-file")


def test_config_file_overrides_all_flags_and_variables() -> None:
    text = "data-dir: /data\nlog-outputs: [a, b]\npeer-transport-security: {auto-tls: true}"
    options = EtcdOptions.of_process(["--name=a"], {"ETCD_CONFIG_FILE": "/etcd.yaml"}, "/", text)
    assert (options.name, options.data_directory) == ("default", "/data")
    assert options.listed("log-outputs") == ["a", "b"]
    assert options.is_on("peer-auto-tls")


@pytest.mark.parametrize("text", [None, "a: [", "words"])
def test_unread_config_file_leaves_the_options_unknown(text: str | None) -> None:
    options = EtcdOptions.of_process(["--name=a", "--config-file=/etcd.yaml"], {}, "/", text)
    assert options.values == {"config-file": "/etcd.yaml"}


def test_no_password_is_kept() -> None:
    arguments = ["--discovery-password", "hunter2", "--discovery=https://me:hunter2@example.org/a"]
    options = EtcdOptions.of_process(arguments, {"ETCD_ROOT_PASSWORD": "hunter2"})
    assert "hunter2" not in repr(options)
    assert options.get("discovery") == "https://example.org/a"
