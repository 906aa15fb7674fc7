"""Read a secret from a file, the supervisor's environment, the ring or a cloud."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from hart.config.secret_reference import FILE
from steadlib.clouds.registry import Feature
from steadlib.errors import DeniedError, NotFoundError
from steadlib.files import open_regular
from steadlib.limits import SECRET_MAX
from steadlib.text import decode_secret_line
from supervisor.model.cloud import Clouds
from supervisor.model.secrets.operator_path import resolve_trusted_path
from supervisor.model.secrets.source_rules import check_allowed, may_read


@dataclass(frozen=True, slots=True, kw_only=True)
class Sources:
    """The sources from which this host can read secrets.

    `allowed` holds the operator's `--allow-secret` permissions. `read_ring_secret` returns a secret
    that is stored in the ring.
    """

    clouds: Clouds
    environ: Mapping[str, str] = field(repr=False)
    allowed: Sequence[str] = ()
    read_ring_secret: Callable[[str], str]

    async def read(self, source: str, name: str) -> str:
        """Return a secret's text, or raise a SteadError that contains no part of it."""
        check_allowed(self.allowed, source, name)
        match source:
            case "file":
                data = await asyncio.to_thread(self._read_file, name)
            case "ring":
                data = self.read_ring_secret(name).encode()
            case "env":
                if name not in self.environ:
                    raise NotFoundError(
                        f"secret env:{name}", "is not in the supervisor's environment"
                    )
                data = self.environ[name].encode(errors="surrogateescape")
            case _:  # Any other source belongs to a cloud provider.
                cloud = self.clouds.get_provider(Feature.SECRETS, source)
                data = await cloud.secrets.read(source, name)
        return decode_secret_line(data, f"secret {source}:{name}")

    def _read_file(self, name: str) -> bytes:
        """Read a secret file after checking that its real path is allowed.

        The check is needed because another user may have placed a symlink in the path. The
        operator's own symlinks are resolved to their current targets.
        """
        for _ in range(2):  # Try twice, because a symlink may change between opening and resolving.
            with open_regular(Path(name)) as file:
                real_path = str(Path(f"/proc/self/fd/{file.fileno()}").readlink())
                if real_path == name or may_read(self._expand_permissions(), FILE, real_path):
                    return file.read(SECRET_MAX + 1)  # The extra byte reveals an oversized file.
        cause = (
            "resolves through symlinks to a file that this host does not allow configurations to "
            "read"
        )
        raise DeniedError(
            f"secret {FILE}:{name}", cause, next=f"stead sup run --allow-secret {FILE}:{real_path}"
        )

    def _expand_permissions(self) -> list[str]:
        """Return the permissions as given, followed by their forms with symlinks resolved."""
        resolved = (resolve_permission(permission) for permission in self.allowed)
        return [*self.allowed, *(permission for permission in resolved if permission)]


def resolve_permission(permission: str) -> str:
    """Return a file permission with its trusted symlinks resolved, or "" if that fails."""
    source, _, name = permission.partition(":")
    target = resolve_trusted_path(name) if source == FILE else None
    suffix = "/" if name.endswith("/") else ""
    return f"{FILE}:{target}{suffix}" if target else ""
