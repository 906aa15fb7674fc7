"""The backup keys on the user's machine, which must outlive the hosts."""

from pathlib import Path

from stead.hosts.local_state import get_state_dir
from steadlib.files import make_dirs, write_atomic


def get_backup_keys_path(service: str) -> Path:
    """Return the path of the file that stores the backup keys for a service name.

    The file has one line for each key that a project with this name has used, with the newest last.
    """
    return get_state_dir() / "backup-keys" / service


def read_local_keys(service: str) -> list[str]:
    """Return the backup keys stored on this machine, newest first."""
    file = get_backup_keys_path(service)
    return file.read_text().split()[::-1] if file.exists() else []


def save_local_key(service: str, key: str) -> None:
    stored_keys = read_local_keys(service)
    if key in stored_keys:
        return
    path = get_backup_keys_path(service)
    make_dirs(path.parent, mode=0o700)
    oldest_first = [*reversed(stored_keys), key]
    write_atomic(path, "".join(f"{entry}\n" for entry in oldest_first).encode(), mode=0o600)
