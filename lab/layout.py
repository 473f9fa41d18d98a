"""The files that a lab keeps in its directory on the host."""

import shutil
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Layout:
    """The paths of the files in a lab's directory."""

    directory: Path

    @property
    def kubeconfig(self) -> Path:
        """The administrator's kubeconfig, with a client certificate inside."""
        return self.directory / "kubeconfig"

    @property
    def control_socket(self) -> Path:
        """Where `lab break` and `lab status` find a running lab."""
        return self.directory / "control.sock"

    @property
    def certificates(self) -> Path:
        """The certificates of the user cluster's etcd."""
        return self.directory / "etcd-certificates"

    @property
    def log(self) -> Path:
        """The supervisor's log file."""
        return self.directory / "lab.log"

    @property
    def audit(self) -> Path:
        """The path at which a worker for this lab can store its audit database."""
        return self.directory / "lab-audit.db"

    @property
    def data(self) -> Path:
        """The nodes' disks and logs. With namespaces, this is usually a tmpfs that the host does not see."""
        return self.directory / "data"

    def remove(self) -> None:
        """Remove every file that a lab and its worker create, and nothing else; idempotent."""
        shutil.rmtree(self.certificates, ignore_errors=True)
        audit = self.directory.glob(f"{self.audit.name}*")  # includes SQLite's auxiliary files
        for file in (self.kubeconfig, self.control_socket, self.log, *audit):
            file.unlink(missing_ok=True)
        with suppress(OSError):
            self.data.rmdir()
