"""Describe what a host that leaves a project still has, and fail if that is left unresolved.

A *lost* host cannot be reached, so nothing on its disk can be deleted. It is expelled from the
ring, and the generated database passwords that it knows are replaced. Its other secrets stay valid,
because they come from elsewhere or may encrypt data. The user therefore confirms them by name.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from msgspec import Struct

from steadlib.errors import ErrorCode, StorageError, UnavailableError
from steadlib.listing import summarize_names

# The secrets that are no variables of the application have these names in a plan.
TLS_KEYS: Final = "the TLS keys"
WEBHOOK: Final = "the webhook"
BACKUP_KEYS: Final = "the backups' key and credentials"


class LostHost(Struct, frozen=True, kw_only=True):
    """A lost host. It `is_shared` if something else uses it, so that it stays in the ring."""

    name: str
    is_reinstalled: bool = False
    is_reverted: bool = False  # Whether it runs as a new member, which is stopped as well.
    is_shared: bool = False
    replaced_secrets: Collection[str] = ()
    kept_secrets: Collection[str] = ()

    def describe(self) -> list[str]:
        """Return the lines of the plan that the user confirms."""
        if self.is_reinstalled:
            line = "was reinstalled: set it up as a new host, and expel the former one"
        elif self.is_reverted and not self.is_shared:
            line = "has a new identity: expel both identities, and replace the ring key"
        elif self.is_shared:
            line = "is unreachable: continue without it; remove the host from DNS"
        else:
            line = (
                "is unreachable: expel it and replace the ring key; remove the host from DNS, and "
                "keep it shut down, because it would start its services again"
            )
        lines = [f"{self.name} {line}"]
        if names := ", ".join(sorted(self.replaced_secrets)):
            lines.append(
                f"replace the generated {names}, which {self.name} knows, and restart the "
                "application; any copy that you use elsewhere stops working"
            )
        if names := ", ".join(sorted(self.kept_secrets)):
            lines.append(
                f"{self.name} keeps these secrets, which stay valid until you change them: {names}"
            )
        return lines


def require_expelled(shared_names: Collection[str]) -> None:
    """Fail if hosts that the user has declared lost stay in the ring for somebody else."""
    if shared_names:
        raise UnavailableError(
            summarize_names(sorted(shared_names)),
            "has left this project, but keeps the ring key, because something else uses the host",
            next="remove it from the other projects and the fleet file too; or run on another "
            "host: stead ring expel --keep-tokens HOST",
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
        )


def require_purged(host_name: str, remaining_paths: Sequence[str]) -> None:
    """Fail if a purge has left paths. The host must still be one that the command can remove."""
    if remaining_paths:
        raise StorageError(
            host_name,
            f"could not delete {', '.join(remaining_paths)}, because the purge skips mounted file "
            "systems",
            next="unmount or delete what is left there, then run the command again",
        )
