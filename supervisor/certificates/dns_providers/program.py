"""A DNS provider that runs a program supplied by the operator.

The program is called as `PROGRAM present|cleanup NAME. VALUE`, like the `exec` provider of the lego
ACME client.

- The program runs as the supervisor's user, and any ring member can configure it. This host's
  operator must therefore allow its exact path, and no other user may be able to modify the file.
- Its environment contains none of the supervisor's secrets.
- Its output is discarded, because it may contain credentials and errors are visible to every
  operator.
"""

from __future__ import annotations

import shlex
import stat
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from steadlib.errors import DeniedError, NotFoundError, UnavailableError
from steadlib.fields import Fields
from steadlib.linux.program import run_program
from supervisor.certificates.dns_providers.provider import ProviderHost
from supervisor.certificates.dns_providers.visibility import DnsServer, find_name_servers
from supervisor.model.secrets.operator_path import resolve_trusted_path

# The timeout for each call. Both calls fit within ORDER_TIMEOUT_S in order_process.py.
PROGRAM_TIMEOUT_S: Final = 60.0
INHERITED_VARIABLES: Final = ("PATH", "HOME")


class DnsProgram:
    def __init__(self, path: str, environ: Mapping[str, str]) -> None:
        self._path = path
        self._environ = {name: environ[name] for name in INHERITED_VARIABLES if name in environ}

    async def add(self, name: str, text: str) -> Sequence[DnsServer]:
        self._run("present", name, text)
        return await self._find_name_servers(name)

    async def remove(self, name: str, text: str) -> None:
        self._run("cleanup", name, text)

    async def _find_name_servers(self, name: str) -> Sequence[DnsServer]:
        if servers := await find_name_servers(name):
            return servers
        raise NotFoundError(
            f"record {name}",
            "this host's resolver found no name server for the record",
            next=f"dig NS {name.partition('.')[2]}",
        )

    def _run(self, action: str, name: str, text: str) -> None:
        command = [self._path, action, f"{name}."]
        result = run_program(
            [*command, text], cwd=Path("/"), environ=self._environ, timeout_s=PROGRAM_TIMEOUT_S
        )
        if not result.ok:
            cause = result.failure_reason or f"exited with code {result.code}"
            manual_commands = (
                shlex.join([self._path, verb, f"{name}.", "test"])
                for verb in ("present", "cleanup")
            )
            raise UnavailableError(
                self._path,
                cause,
                next=f"run the program manually to see its output: {'; '.join(manual_commands)}",
            )


def open_provider(settings: Fields, host: ProviderHost) -> DnsProgram:
    """Create the provider after checking that the program is safe to run.

    Raise DeniedError if it is not allowed or another user can modify it, and NotFoundError if it
    does not exist.
    """
    path = settings.text("program")
    quoted = shlex.quote(path)
    if path not in host.programs:
        raise DeniedError(
            path,
            "is not an allowed DNS program on this host",
            next=f"on each host: stead sup run --allow-dns-program {quoted}",
        )
    if not Path(path).is_file():
        raise NotFoundError(
            path, "does not exist on this host", next="install it on each host of the group"
        )
    target = resolve_trusted_path(path)
    if target is None or Path(target).stat().st_mode & (stat.S_IWGRP | stat.S_IWOTH):
        raise DeniedError(
            path,
            "is writable by another user",
            next=f"make every path listed by `namei -l {quoted}` writable only by root",
        )
    return DnsProgram(path, host.environ)
