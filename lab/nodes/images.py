"""Simulates the contents of the images that matter. There are no real images: most containers see the host's programs.

etcd's own images have its three programs and nothing else: no shell, no `env`, no `rm`. Kubernetes' etcd images had a
shell until etcd 3.6. The image bitnami/etcd has an entrypoint that changes the membership. Kubermatic's image supplies
a launcher that also changes the membership, and that runs in etcd's image.
"""

from pathlib import Path

from lab.nodes.launcher import Mount

WITHOUT_SHELL = ("registry.k8s.io/etcd:", "quay.io/coreos/etcd:")
PROGRAMS = ("etcd", "etcdctl", "etcdutl")
TOOLS, PROGRAMS_FOLDER = "/opt/etcd/bin", "/usr/local/bin"

WITH_NOTHING_ELSE = "registry.k8s.io/etcd:3.5"
"""The images that have a shell but no other utilities."""

BITNAMI, BITNAMI_SCRIPTS = "docker.io/bitnami/etcd:", "/opt/bitnami/scripts/etcd"
LAUNCHER = "quay.io/kubermatic/etcd-launcher:"


def entrypoint(image: str) -> list[str]:
    """Return the image's entrypoint, which runs if the container has no command."""
    return [f"{BITNAMI_SCRIPTS}/entrypoint.sh"] if image.startswith(BITNAMI) else []


def has_shell(image: str) -> bool:
    """Whether the container sees a shell and the core utilities."""
    return not image.startswith(WITHOUT_SHELL)


def tools(image: str, folder: Path) -> list[Mount]:
    """Return the mounts that provide etcd's programs in the container."""
    if has_shell(image):
        return [Mount(str(folder), TOOLS, read_only=True), *_scripts(image)]
    found = {
        f"{PROGRAMS_FOLDER}/{name}": _binary(folder, name) for name in PROGRAMS if (folder / name).exists()
    }
    if image.startswith(WITH_NOTHING_ELSE):
        found |= {"/bin/sh": Path("/bin/sh").resolve(), "/opt/launcher/rm": Path("/bin/rm").resolve()}
    return [Mount(str(path), target, read_only=True) for target, path in found.items()]


def _scripts(image: str) -> list[Mount]:
    """Return the mounts of the scripts that simulate an image's programs other than etcd's."""
    if image.startswith(BITNAMI):
        return [Mount(str(Path(__file__).with_name("bitnami")), BITNAMI_SCRIPTS, read_only=True)]
    if image.startswith(LAUNCHER):
        launcher = Path(__file__).with_name("kubermatic") / "etcd-launcher"
        return [Mount(str(launcher), "/etcd-launcher", read_only=True)]
    return []


def _binary(folder: Path, name: str) -> Path:
    """Return the binary itself, not a wrapper script, which needs a shell; some folders wrap one binary three times."""
    with (folder / name).open("rb") as file:
        is_script = file.read(2) == b"#!"
    return folder / "etcd.bin" if is_script else folder / name
