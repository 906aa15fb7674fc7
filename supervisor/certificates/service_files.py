"""Write certificates and ACME challenge responses to a service's data directory.

    data/certificates/<name>/fullchain.pem
    data/certificates/<name>/privkey.pem
    data/challenges/<token>

The directory for `*.example.com` is named `_.example.com`. A challenge file holds the response for
`http://<name>/.well-known/acme-challenge/<token>`. Only the service's user can read these files. A
certificate is deleted when it is removed from the ring or restricted to other hosts.

When certificates change, the `reconfigure` hook runs once for all of them, and is retried if it
fails. Challenges need no hook, because the server looks up the file on each request.

A share may hang, so a shared service's files are written in a thread.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

from hart.runtime import service_dir
from steadlib.errors import UnavailableError
from supervisor.base import clock
from supervisor.certificates.core.documents import (
    TOKEN_PATTERN,
    StoredCertificate,
    decode_file_name,
    encode_file_name,
)
from supervisor.model.lifecycle.events import ServiceState
from supervisor.service.data.access import DataAccess

if TYPE_CHECKING:
    from supervisor.model.template_rendering.release import PreparedRelease
    from supervisor.service.instance import Service

CERTIFICATES_DIR: Final = "data/certificates"
CHALLENGES_DIR: Final = "data/challenges"
# The file that holds the digest of the certificates at the last reconfiguration.
APPLIED_DIGEST_FILE: Final = f"{CERTIFICATES_DIR}/.used"
SHARED_APPLIED_DIGEST_FILE: Final = ".certificates-used"  # Each host of a share needs its own.
CHAIN_FILE = "fullchain.pem"
KEY_FILE = "privkey.pem"
HOOK: Final = "reconfigure"
HOOK_RETRY_S: Final = 60.0  # The delay before a failed hook is retried.


class ServiceFiles:
    """The certificate and challenge files of one service."""

    def __init__(self, service: Service) -> None:
        self.service = service
        self._access = DataAccess()
        self._written: Mapping[str, bytes] | None = None
        self._digest = ""  # The digest of the certificates on disk.
        # The digest at the last reconfiguration, or None if it has not been read yet.
        self._applied_digest: str | None = None
        self._hook: asyncio.Task[None] | None = None
        self._next_hook_at = 0.0

    @property
    def needs_hook(self) -> bool:
        """Whether the service has yet to be told about the certificates on disk."""
        prepared = self.service.run.prepared
        has_hook = prepared is not None and HOOK in prepared.templates.hooks
        return has_hook and self._digest not in ("", self._applied_digest)

    @property
    def _is_shared(self) -> bool:
        return self.service.host.data_guard.is_shared(self.service.spec.name)

    @property
    def _applied_digest_file(self) -> str:
        return SHARED_APPLIED_DIGEST_FILE if self._is_shared else APPLIED_DIGEST_FILE

    async def write(
        self,
        certificates: Mapping[str, StoredCertificate],
        challenge_responses: Mapping[str, str],
        is_removed: Callable[[str], bool],
    ) -> bool:
        """Write the files and return whether the service has them.

        Return False while the service's release is being prepared, or its share is unusable. Raise
        SteadError if a write fails.
        """
        prepared = self.service.run.prepared
        if prepared is None:
            return False
        guard = self.service.host.data_guard
        if self._is_shared and not guard.is_share_usable(self.service.spec.name):
            self._written = None  # The share may return with other files.
            return False
        chains = {
            f"{CERTIFICATES_DIR}/{encode_file_name(name)}/{CHAIN_FILE}": certificate.chain.encode()
            for name, certificate in certificates.items()
        }
        keys = {
            f"{CERTIFICATES_DIR}/{encode_file_name(name)}/{KEY_FILE}": certificate.key.encode()
            for name, certificate in certificates.items()
        }
        challenge_files = {
            f"{CHALLENGES_DIR}/{token}": text.encode()
            for token, text in challenge_responses.items()
        }
        files = chains | keys | challenge_files
        if files != self._written:
            self._written = None  # A write that times out may still take effect.
            await self._store(prepared, files, is_removed)
            self._written = files
            self._digest = _digest(chains | keys) if chains else ""
            if self._applied_digest is None:
                self._applied_digest = _read_text(prepared.service_dir / self._applied_digest_file)
        if self.needs_hook:
            self._reconfigure()
        return True

    async def _store(
        self,
        prepared: PreparedRelease,
        files: Mapping[str, bytes],
        is_removed: Callable[[str], bool],
    ) -> None:
        directory = prepared.service_dir
        names = await self._run(partial(_list_directory, directory / CERTIFICATES_DIR))
        removed = [name for name in names if is_removed(decode_file_name(name))]
        await self._run(
            lambda: service_dir.write_rendered_files(
                directory,
                files,
                prepared.account,
                previous_paths=_list_obsolete_paths(directory, removed),
                secret_paths=files,
            )
        )

    async def _run[T](self, work: Callable[[], T]) -> T:
        if not self._is_shared:
            return work()
        try:
            return await self._access.run(work, is_shared=True)
        except TimeoutError:
            subject = f"the share of {self.service.name}"
            advice = "check its server and the network"
            raise UnavailableError(subject, "does not respond", next=advice) from None

    def _reconfigure(self) -> None:
        """Start the hook, unless it is already running or has failed recently."""
        service = self.service
        if service.machine.state is not ServiceState.READY:
            return
        if (self._hook is None or self._hook.done()) and clock.now() >= self._next_hook_at:
            self._next_hook_at = clock.now() + HOOK_RETRY_S
            self._hook = service.error_boundary.spawn(
                self._run_hook, "reconfigure hook for certificates"
            )

    async def _run_hook(self) -> None:
        service = self.service
        prepared = service.run.prepared
        digest = self._digest
        assert prepared is not None
        service.host.journal.write(
            "certificate", service.name, "certificates changed; running the reconfigure hook"
        )
        if (await service.hooks.run(HOOK)).ok:
            service_dir.write_rendered_files(
                prepared.service_dir,
                {self._applied_digest_file: digest.encode()},
                prepared.account,
                previous_paths=(),
                secret_paths=[self._applied_digest_file],
            )
            self._applied_digest = digest
            self._next_hook_at = 0.0


def _list_obsolete_paths(directory: Path, removed: list[str]) -> list[str]:
    """Return the files to delete unless they are written again, relative to a service directory.

    These are the files of removed certificates and all challenge responses.
    """
    paths = [
        f"{CERTIFICATES_DIR}/{entry}/{file}" for entry in removed for file in (CHAIN_FILE, KEY_FILE)
    ]
    paths += [
        f"{CHALLENGES_DIR}/{entry}"
        for entry in _list_directory(directory / CHALLENGES_DIR)
        if TOKEN_PATTERN.fullmatch(entry)
    ]
    return paths


def _list_directory(directory: Path) -> list[str]:
    with suppress(OSError):
        return [entry.name for entry in directory.iterdir()]
    return []


def _read_text(path: Path) -> str:
    with suppress(OSError, UnicodeDecodeError):
        return path.read_text()
    return ""


def _digest(files: Mapping[str, bytes]) -> str:
    parts = (part for path, data in sorted(files.items()) for part in (path.encode(), data))
    return hashlib.blake2b(b"\0".join(parts), digest_size=16).hexdigest()
