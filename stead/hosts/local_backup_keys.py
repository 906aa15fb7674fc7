"""The backup keys on the user's machine, which must outlive the hosts.

Backups outside the hosts are worthless without their key. Stead therefore generates such a key only
for a user at a terminal. A CI job, whose home directory is discarded, must supply one.
"""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from typing import Final

from stead.hosts.local_state import get_state_dir
from steadlib.errors import UsageError
from steadlib.files import make_dirs, write_atomic

KEY_VARIABLE: Final = "STEAD_BACKUP_KEY"
_given_keys: Final = ContextVar("given backup keys", default="")


@contextmanager
def supplying_keys(text: str) -> Iterator[None]:
    """Let the text of a key file take the variable's place, unless it is empty."""
    with _given_keys.set(text):
        yield


def read_supplied_keys() -> list[str]:
    """Return the keys in the variable, which may hold a whole key file, newest first."""
    text = _given_keys.get() or os.environ.get(KEY_VARIABLE, "")
    return text.replace("\ufeff", "").split()[::-1]


def can_keep_key() -> bool:
    """Return whether a user is present who can copy a new key. Some CI jobs have a terminal too."""
    is_ci_job = os.environ.get("CI", "").lower() not in ("", "0", "false")
    return not is_ci_job and sys.stderr is not None and sys.stderr.isatty()


def build_unkept_key_error(name: str) -> UsageError:
    return UsageError(
        f"the backups of {name}",
        "need a key, and one that is generated in CI or without a terminal would be lost",
        next="create one with `openssl rand -hex 32`, store it in your password manager, and set "
        f"{KEY_VARIABLE} to it; or run this command in a terminal on your own machine",
        lacks_backup_key=True,
    )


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
