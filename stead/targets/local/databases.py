"""Open a shell for a database of the fleet on this machine."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import NoReturn

from hart.runtime.server_login import read_declared_login
from stead.apply.ring import Ring
from stead.hosts.database.access import format_shell_command
from stead.hosts.database.operations import BoundDatabase
from stead.targets.local.machine import LocalMachine
from stead.targets.ssh.databases import choose_bind
from supervisor.fleet.messages import GetFleet
from supervisor.model.backups.tasks import ROOT_VARIABLE
from supervisor.model.messages.config_view import ShowConfig


def run_shell(
    machine: LocalMachine,
    service: str | None,
    kind: str | None,
    arguments: Sequence[str],
    *,
    is_admin: bool,
) -> NoReturn:
    """Replace this process with the command that a host runs, which reads its root at its start."""
    ring, root = Ring(machine.client), str(machine.root.path)
    declaration = ring.send(GetFleet()).declaration
    service, kind, group = choose_bind(declaration, service, kind)
    target = str(declaration.services[service].parse().service_group)
    login = read_declared_login(kind, ring.send(ShowConfig(target=target, reveal=True)).config)
    bound = BoundDatabase(group=group, user=login.user, database=login.database)
    command = format_shell_command(service, kind, bound, is_admin=is_admin)
    environ = {**os.environ, "STEAD_ROOT": root, ROOT_VARIABLE: root}
    # With -P, Python does not import from the user's directory.
    argv = [sys.executable, "-P", "-m", "stead", *command, *arguments]
    os.execve(sys.executable, argv, environ)  # noqa: S606
