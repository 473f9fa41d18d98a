"""Somebody who administers only the namespace of the lab's etcd."""

import yaml

from tests.support.lab.kubectl import Kubectl
from tests.support.product import NAMESPACE

TENANT = "system:serviceaccount:default:tenant"


async def tenant_of(product, directory):
    """Return the kubeconfig of somebody who has only the role `admin` in the namespace."""
    kubectl = Kubectl(product.lab.kubeconfig, NAMESPACE, directory)
    await kubectl("create", "serviceaccount", "tenant", "--namespace", "default")
    await kubectl("create", "rolebinding", "tenant", "--clusterrole=admin", f"--user={TENANT}")
    config = yaml.safe_load(product.lab.kubeconfig.read_text())
    token = await kubectl("create", "token", "tenant", "--namespace", "default")
    config["users"][0]["user"] = {"token": token.strip()}
    (directory / "tenant").write_text(yaml.safe_dump(config))
    return directory / "tenant"
