"""Programs for earlier releases pass and read Kubernetes objects as plain JSON."""

import inspect
import json
from collections import OrderedDict
from pkgutil import resolve_name
from typing import get_origin

import pytest

from replace_etcd.compat.plain_json import METHODS, VIEWS
from replace_etcd.kubernetes.client.admin_cluster import KubernetesCluster
from replace_etcd.kubernetes.cluster import POD, AdminCluster, Kind, gone
from replace_etcd.kubernetes.shapes.config_maps import ConfigMaps
from replace_etcd.observation.value import MemberEvidence
from replace_etcd.steps.toolbox import Toolbox
from tests.support.releases.classes import not_deleted
from tests.support.releases.kept import RELEASES, SURFACE

PLAIN = {"metadata": {"name": "etcd-0", "uid": "1"}}


class OwnCluster:
    async def get(self, kind, name, namespace=None):
        return PLAIN if name == "etcd-0" else None

    async def find(self, kind):
        return [PLAIN]

    async def pages(self, kind):
        yield [PLAIN]

    async def wait_for(self, kind, name, namespace, condition, *, seconds):
        return PLAIN if condition(PLAIN) else None


async def test_own_implementation_of_the_cluster_may_return_json():
    cluster = Toolbox(OwnCluster(), None, None, None).cluster
    pods = [
        await cluster.get(POD, "etcd-0"),
        *await cluster.find(POD),
        *await anext(cluster.pages(POD)),
        await cluster.wait_for(POD, "etcd-0", None, lambda pod: pod.uid == "1", seconds=1),
    ]
    assert [pod.name for pod in pods] == ["etcd-0"] * 4
    assert json.dumps(pods) == json.dumps([PLAIN] * 4)
    assert await cluster.get(POD, "etcd-1") is None


def test_released_values_take_json():
    member = MemberEvidence("etcd-0", "etcd", PLAIN, claims=[OrderedDict(PLAIN)])
    assert (member.pod.name, member.claims[0].uid, member.pod["metadata"]["uid"]) == ("etcd-0", "1", "1")
    assert ConfigMaps({"options": {"data": {"a": "b"}}}).data("options") == {"a": "b"}
    assert not gone("1")(PLAIN)


def takes_a_view(method):
    """A `Kind[Pod]` only names a view."""
    annotations = [parameter.annotation for parameter in inspect.signature(method).parameters.values()]
    return any(VIEWS in str(annotation) for annotation in annotations if get_origin(annotation) is not Kind)


@pytest.mark.tier("ci")
def test_every_released_method_that_takes_a_view_has_an_adapter():
    expected = set()
    for release in RELEASES:
        for path, members in not_deleted(
            json.loads((SURFACE / release / "classes.json").read_text())
        ).items():
            released = resolve_name(":".join(path.rsplit(".", 1)))
            if released in (AdminCluster, KubernetesCluster):  # the client converts its arguments itself
                continue
            for name in ["__init__", *members.split()]:
                method = getattr(released, name, None)
                if callable(method) and inspect.isroutine(method) and takes_a_view(method):
                    expected.add((released.__module__, f"{released.__name__}.{method.__name__}"))
    assert expected
    assert expected - {(module, name) for module, names in METHODS.items() for name in names} == set()
