"""Write certificates and ACME challenge responses to a service's data directory.

    data/certificates/<name>/fullchain.pem
    data/certificates/<name>/privkey.pem
    data/challenges/<token>

The directory for `*.example.com` is named `_.example.com`. A challenge file holds the response for
`http://<name>/.well-known/acme-challenge/<token>`. Only the service's user can read these files. A
certificate is deleted when it is removed from the ring or restricted to other hosts.

When certificates change, the `reconfigure` hook runs once for all of them, and is retried if it
fails. Challenges need no hook, because the server looks up the file on each request.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from hart.runtime import service_dir
from supervisor.base import clock
from supervisor.certificates.core.documents import (
    TOKEN_PATTERN,
    StoredCertificate,
    decode_file_name,
    encode_file_name,
)
from supervisor.model.lifecycle.events import ServiceState

if TYPE_CHECKING:
    from supervisor.service.instance import Service

CERTIFICATES_DIR: Final = "data/certificates"
CHALLENGES_DIR: Final = "data/challenges"
# The file that holds the digest of the certificates at the last reconfiguration.
APPLIED_DIGEST_FILE: Final = f"{CERTIFICATES_DIR}/.used"
CHAIN_FILE = "fullchain.pem"
KEY_FILE = "privkey.pem"
HOOK: Final = "reconfigure"
HOOK_RETRY_S: Final = 60.0  # The delay before a failed hook is retried.


class ServiceFiles:
    """The certificate and challenge files of one service."""

    def __init__(self, service: Service) -> None:
        self.service = service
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

    def write(
        self,
        certificates: Mapping[str, StoredCertificate],
        challenge_responses: Mapping[str, str],
        is_removed: Callable[[str], bool],
    ) -> bool:
        """Write the files and return whether the service has them.

        Return False while the service's release is being prepared. Raise SteadError if a write
        fails.
        """
        prepared = self.service.run.prepared
        if prepared is None:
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
            old_paths = _list_obsolete_paths(prepared.service_dir, is_removed)
            service_dir.write_rendered_files(
                prepared.service_dir,
                files,
                prepared.account,
                previous_paths=old_paths,
                secret_paths=files,
            )
            self._written = files
            self._digest = _digest(chains | keys) if chains else ""
            if self._applied_digest is None:
                self._applied_digest = _read_text(prepared.service_dir / APPLIED_DIGEST_FILE)
        if self.needs_hook:
            self._reconfigure()
        return True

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
                {APPLIED_DIGEST_FILE: digest.encode()},
                prepared.account,
                previous_paths=(),
                secret_paths=[APPLIED_DIGEST_FILE],
            )
            self._applied_digest = digest
            self._next_hook_at = 0.0


def _list_obsolete_paths(directory: Path, is_removed: Callable[[str], bool]) -> list[str]:
    """Return the files to delete unless they are written again, relative to a service directory.

    These are the files of removed certificates and all challenge responses.
    """
    removed = [
        entry
        for entry in _list_directory(directory / CERTIFICATES_DIR)
        if is_removed(decode_file_name(entry))
    ]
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
