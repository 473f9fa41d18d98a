"""The flag and the data directory are found in every spelling, or the template is refused with a reason."""

from typing import Any

import pytest

from replace_etcd.kubernetes.objects import Pod, PodTemplate
from replace_etcd.kubernetes.shapes.data_directory import LogElsewhere, locate_data
from replace_etcd.kubernetes.shapes.pod_template import (
    NotFound,
    etcd_container,
    find_flag,
    flag_text_in,
    read_pointer,
)


def template(**container: Any) -> PodTemplate:
    return PodTemplate({"spec": {"containers": [{"name": "sidecar"}, {"name": "kube-etcd", **container}]}})


BASE = "/spec/template/spec/containers/1"


@pytest.mark.parametrize(
    ("container", "pointer", "original", "existing"),
    [
        (
            {"args": ["--name=a", "--initial-cluster-state=new"]},
            "/args/1",
            "--initial-cluster-state=new",
            "--initial-cluster-state=existing",
        ),
        ({"args": ["--initial-cluster-state", "new"]}, "/args/1", "new", "existing"),
        (
            {"args": ["-initial-cluster-state=new"]},
            "/args/0",
            "-initial-cluster-state=new",
            "-initial-cluster-state=existing",
        ),
        (
            {"command": ["etcd", "--initial-cluster-state=new"]},
            "/command/1",
            "--initial-cluster-state=new",
            "--initial-cluster-state=existing",
        ),
        (
            {"command": ["/bin/sh", "-c", "exec etcd --name=x --initial-cluster-state=new --data-dir=/d"]},
            "/command/2",
            "exec etcd --name=x --initial-cluster-state=new --data-dir=/d",
            "exec etcd --name=x --initial-cluster-state=existing --data-dir=/d",
        ),
        (
            {"command": ["/bin/sh", "-c"], "args": ["etcd --initial-cluster-state 'new' --x"]},
            "/args/0",
            "etcd --initial-cluster-state 'new' --x",
            "etcd --initial-cluster-state 'existing' --x",
        ),
        (
            {"args": ["-c", "export ETCD_INITIAL_CLUSTER_STATE=new\nexec etcd --name=$ETCD_NAME"]},
            "/args/1",
            "export ETCD_INITIAL_CLUSTER_STATE=new\nexec etcd --name=$ETCD_NAME",
            "export ETCD_INITIAL_CLUSTER_STATE=existing\nexec etcd --name=$ETCD_NAME",
        ),
        (
            {"env": [{"name": "ETCD_INITIAL_CLUSTER_STATE", "value": "new"}]},
            "/env/0/value",
            "new",
            "existing",
        ),
        *(
            (
                {"args": args, "env": [{"name": "X", "value": "1"}, {"name": "STATE", "value": "new"}]},
                "/env/1/value",
                "new",
                "existing",
            )
            for args in (
                ["--initial-cluster-state=$(STATE)"],
                ["--initial-cluster-state", "$(STATE)"],
                ["exec etcd --initial-cluster-state=${STATE} --x"],
                ['exec etcd --initial-cluster-state "$STATE"'],
            )
        ),
        (
            {
                "command": [
                    "sh",
                    "-c",
                    "# --initial-cluster-state=new once\nexec etcd --initial-cluster-state=new",
                ]
            },
            "/command/2",
            "# --initial-cluster-state=new once\nexec etcd --initial-cluster-state=new",
            "# --initial-cluster-state=new once\nexec etcd --initial-cluster-state=existing",
        ),
        (
            {
                "env": [{"name": "ETCD_INITIAL_CLUSTER_STATE", "value": "new"}],
                "args": ["--initial-cluster-state=existing"],
            },
            "/args/0",
            "--initial-cluster-state=existing",
            "--initial-cluster-state=existing",
        ),
    ],
)
def test_the_flag_is_found_in_every_spelling(
    container: Any, pointer: str, original: str, existing: str
) -> None:
    made = template(**container)
    flag = find_flag(made, "kube-etcd")
    assert (flag.pointer, flag.original, flag.existing) == (BASE + pointer, original, existing)
    assert read_pointer({"spec": {"template": made.json}}, flag.pointer) == original


KAMAJI = ["etcd", "--data-dir=/var/run/etcd", "--initial-cluster-state=new", "--initial-cluster-token=kamaji"]
KCP = [
    "etcd",
    "--initial-cluster-token=etcd-cluster-1",
    "--initial-cluster=$(PEERS)",
    "--initial-cluster-state=new",
]
VCLUSTER = ["etcd", "--initial-cluster-token=vc", "--initial-cluster-state=new", "--name=$(NAME)"]
KARMADA = ["/usr/local/bin/etcd", "--initial-cluster-state=new", "--client-cert-auth=true"]
KARMADA_CHART = [
    "/usr/local/bin/etcd",
    "--name",
    "etcd0",
    "--initial-cluster-state",
    "new",
    "--data-dir=/var/lib/etcd",
]


@pytest.mark.parametrize("command", [KAMAJI, KCP, VCLUSTER, KARMADA, KARMADA_CHART])
def test_the_flag_of_each_product_is_edited_in_place_and_restored_exactly(command: list[str]) -> None:
    flag = find_flag(template(command=command), "kube-etcd")
    position = int(flag.pointer.removeprefix(f"{BASE}/command/"))
    edited = [*command[:position], flag.existing, *command[position + 1 :]]
    assert " ".join(edited) == " ".join(command).replace("state=new", "state=existing").replace(
        "state new", "state existing"
    )
    assert find_flag(template(command=edited), "kube-etcd").pointer == flag.pointer
    assert [*edited[:position], flag.original, *edited[position + 1 :]] == command


@pytest.mark.parametrize(
    ("container", "words"),
    [
        ({"args": ["--name=a"]}, "neither in args or command nor as ETCD_INITIAL_CLUSTER_STATE"),
        ({"args": ["--initial-cluster-state=$(STATE)"]}, r"value .* is neither new nor existing"),
        ({"args": ["--initial-cluster-state", "$(STATE)"]}, r"value .* is neither new nor existing"),
        (
            {
                "args": ["--initial-cluster-state=$(STATE)"],
                "env": [{"name": "STATE", "valueFrom": {"configMapKeyRef": {"name": "x", "key": "y"}}}],
            },
            "not in the template: STATE",
        ),
        ({"args": [], "envFrom": [{"configMapRef": {"name": "settings"}}]}, "not in the template: settings"),
        ({"args": ["--initial-cluster-state=new", "--config-file=/etc/etcd.yaml"]}, "ignores flags"),
        ({"command": ["sh", "-c", "exec etcd # --initial-cluster-state=new"]}, "neither in args"),
        (
            {"command": ["sh", "-c", "A=--initial-cluster-state=new\nB=--initial-cluster-state=existing"]},
            "in 2 places",
        ),
        ({"command": ["sh", "-c", "exec etcd --initial-cluster-state=${STATE:-new}"]}, "neither new"),
        ({"args": ["-c", "state=new; export ETCD_INITIAL_CLUSTER_STATE=$state; etcd"]}, "neither new"),
        ({"args": ["--initial-cluster-state=new", "--initial-cluster-state=existing"]}, "in 2 places"),
    ],
)
def test_an_absent_or_ambiguous_flag_is_refused_with_a_reason(container: Any, words: str) -> None:
    with pytest.raises(NotFound, match=words):
        find_flag(template(**container), "kube-etcd")


def test_the_error_for_an_unknown_container_lists_the_existing_containers() -> None:
    with pytest.raises(NotFound, match="only sidecar, kube-etcd, of which none has"):
        etcd_container(template(args=[]), "etcd")


def test_the_container_is_the_preferred_one_or_the_only_one_with_the_flag() -> None:
    made = template(args=["--initial-cluster-state=new"])
    assert etcd_container(made, "sidecar") == "sidecar"
    assert etcd_container(made, "etcd") == "kube-etcd"
    made["spec"]["containers"].append({"name": "other", "env": [{"name": "ETCD_INITIAL_CLUSTER_STATE"}]})
    with pytest.raises(NotFound, match="of which kube-etcd, other has"):
        etcd_container(made, "etcd")


def test_the_flag_is_found_in_a_pod_with_injected_containers_and_arguments() -> None:
    container = {"name": "kube-etcd", "args": ["--injected", "--initial-cluster-state=existing"]}
    injected = Pod({"spec": {"containers": [{"name": "istio-proxy"}, container]}})
    assert flag_text_in(injected, "kube-etcd") == "--initial-cluster-state=existing"
    assert flag_text_in(Pod({"spec": {"containers": []}}), "kube-etcd") == ""
    assert flag_text_in(Pod(), "kube-etcd") == ""


def pod(data_dir: str, mount: dict[str, str], *more: str) -> Pod:
    container = {
        "name": "kube-etcd",
        "args": [f"--data-dir={data_dir}", *more],
        "env": [
            {"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
            {"name": "NAMESPACE", "valueFrom": {"fieldRef": {"fieldPath": "metadata.namespace"}}},
            {"name": "ROOT", "value": "/root-of-$(NAMESPACE)"},
        ],
        "volumeMounts": [{"name": "data", **mount}],
    }
    volumes = [{"name": "data", "persistentVolumeClaim": {"claimName": "data-kube-etcd-1"}}]
    metadata = {"name": "kube-etcd-1", "namespace": "user-cluster-1"}
    return Pod({"metadata": metadata, "spec": {"containers": [container], "volumes": volumes}})


@pytest.mark.parametrize(
    ("data_dir", "mount", "path"),
    [
        ("/var/lib/etcd", {"mountPath": "/var/lib/etcd"}, "."),
        ("/var/lib/etcd/", {"mountPath": "/var/lib/etcd"}, "."),
        ("/var/lib/etcd/data", {"mountPath": "/var/lib/etcd"}, "data"),
        ("/data/etcd", {"mountPath": "/data", "subPath": "member-1"}, "member-1/etcd"),
        ("/data/$(POD_NAME).etcd", {"mountPath": "/data/"}, "kube-etcd-1.etcd"),
        ("/data/${HOSTNAME}", {"mountPath": "/data"}, "kube-etcd-1"),
        (
            "$(ROOT)/etcd",
            {"mountPath": "/root-of-user-cluster-1", "subPathExpr": "a/$(POD_NAME)"},
            "a/kube-etcd-1/etcd",
        ),
    ],
)
def test_the_data_directory_is_translated_to_a_path_in_the_volume(
    data_dir: str, mount: dict[str, str], path: str
) -> None:
    assert locate_data(pod(data_dir, mount), "kube-etcd").data_path == path


@pytest.mark.parametrize(
    "data_dir", ["/elsewhere", "/var/lib/etcd/../../root", "relative", "/var/lib/etcd/$(UNKNOWN)", "$DATA"]
)
def test_a_data_directory_outside_of_the_volume_is_refused(data_dir: str) -> None:
    with pytest.raises(NotFound):
        locate_data(pod(data_dir, {"mountPath": "/var/lib/etcd"}), "kube-etcd")


@pytest.mark.parametrize(
    ("flag", "volume", "path"),
    [
        ("", "data", ""),
        ("--wal-dir=/var/lib/etcd/wal", "data", ""),
        ("--wal-dir=/log/wal", "data", "log/wal"),
        ("--wal-dir=/log/wal", "fast-disk", None),
        ("--wal-dir=/var/lib/etcd/fast/wal", "fast-disk", None),
        ("--wal-dir=/tmp/wal", "data", None),
    ],
)
def test_the_wal_directory_must_be_on_the_claim_of_the_data_directory(
    flag: str, volume: str, path: str | None
) -> None:
    found = pod("/var/lib/etcd", {"mountPath": "/var/lib/etcd", "subPath": "data"}, *filter(None, [flag]))
    (container,) = found["spec"]["containers"]
    container["volumeMounts"] += [
        {"name": volume, "mountPath": "/log", "subPath": "log"},
        *([{"name": volume, "mountPath": "/var/lib/etcd/fast"}] if volume != "data" else []),
    ]
    if path is None:
        with pytest.raises(LogElsewhere, match=r"--wal-dir .* is not on the volume .* data-kube-etcd-1"):
            locate_data(found, "kube-etcd")
    else:
        assert locate_data(found, "kube-etcd").log_path == path
