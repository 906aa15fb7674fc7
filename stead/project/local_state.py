"""The locations of project state on the user's machine, all outside the project directory."""

from __future__ import annotations

from pathlib import Path

from stead.hosts.local_state import get_last_hosts_path
from stead.project.backups.lineage import LastDeployment
from steadlib.files import make_dirs, write_atomic


def read_last_deployment(directory: Path, service: str) -> LastDeployment:
    hosts_file = get_last_hosts_path(directory, service)
    logins = hosts_file.read_text().split() if hosts_file.exists() else []
    try:
        generation, _, base_backup = Path(f"{hosts_file}.generation").read_text().partition(" ")
        return LastDeployment(logins, int(generation), base_backup.strip())
    except FileNotFoundError, ValueError:
        return LastDeployment(logins)


def save_last_deployment(directory: Path, service: str, last: LastDeployment) -> None:
    hosts_file = get_last_hosts_path(directory, service)
    make_dirs(hosts_file.parent, mode=0o700)
    write_atomic(hosts_file, "".join(f"{login}\n" for login in last.logins).encode(), durable=False)
    text = f"{last.generation} {last.base_backup}\n"
    write_atomic(Path(f"{hosts_file}.generation"), text.encode(), durable=False)
