"""Open a shell for a database of the fleet on this machine, whose root STEAD_ROOT names."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import NoReturn

from hart.runtime.server_login import read_declared_login
from stead.fleet.ssh.databases import choose_bind
from stead.hosts.database.access import format_shell_command
from stead.hosts.database.operations import BoundDatabase
from supervisor.cli.options import send
from supervisor.fleet.messages import GetFleet
from supervisor.model.backups.tasks import ROOT_VARIABLE
from supervisor.model.messages.config_view import ShowConfig


def run_shell(
    service: str | None,
    kind: str | None,
    arguments: Sequence[str],
    *,
    is_admin: bool,
) -> NoReturn:
    """Replace this process with the command that a host runs, which reads its root at its start."""
    declaration = send(None, GetFleet()).declaration
    service, kind, group = choose_bind(declaration, service, kind)
    target = str(declaration.services[service].parse().service_group)
    login = read_declared_login(kind, send(None, ShowConfig(target=target, reveal=True)).config)
    bound = BoundDatabase(group=group, user=login.user, database=login.database)
    command = format_shell_command(service, kind, bound, is_admin=is_admin)
    os.environ[ROOT_VARIABLE] = os.environ["STEAD_ROOT"]
    # With -P, Python does not import from the user's directory.
    os.execv(sys.executable, [sys.executable, "-P", "-m", "stead", *command, *arguments])  # noqa: S606
