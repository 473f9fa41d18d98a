"""Enables etcd's authentication, as a hosted control plane does after the members have formed a cluster."""

from lab.etcd_gateway import EtcdGateway, Login

ROOT = "root"


async def enable_authentication(
    gateway: EtcdGateway, replica: str, login: Login, root_password: str = ""
) -> None:
    """Create the user root (with a password, or certificate-only) and the lab's own user, both with the role root."""
    root = {"password": root_password} if root_password else {"options": {"no_password": True}}
    await gateway.call(replica, "auth/role/add", {"name": ROOT})
    await gateway.call(replica, "auth/user/add", {"name": ROOT, **root})
    await gateway.call(replica, "auth/user/add", {"name": login.name, "password": login.password})
    for user in (ROOT, login.name):
        await gateway.call(replica, "auth/user/grant", {"user": user, "role": ROOT})
    await gateway.call(replica, "auth/enable")
