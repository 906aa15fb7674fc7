"""Run fleet commands, such as `stead events`, on a host of the project in the current directory.

A developer's machine has no supervisor, so these commands are passed to a host over SSH.
"""

from __future__ import annotations

import os
from collections.abc import Generator, Sequence
from contextlib import closing

from stead.environments import PRODUCTION
from stead.files import project_directory
from stead.hosts.attached_commands import run_attached
from stead.hosts.login import Login
from stead.hosts.ssh import Ssh
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import warn
from steadlib.errors import NotFoundError, UnavailableError


def run_on_project_host(args: Sequence[str], host_name: str, environment: str) -> int:
    """Run a command on the named host, or on the first reachable one, and return its exit code."""
    environment = environment or os.environ.get("STEAD_ENV") or PRODUCTION
    project = project_directory.find_project(environment).project
    logins = project.hosts
    named_logins = [login for login in logins if host_name in (login.label, str(login))]
    with closing(connect_in_turn(named_logins or logins)) as connections:
        for ssh in connections:
            if named_logins or not host_name or has_hostname(ssh, host_name):
                return run_attached(ssh, args, environment, project.service)
    raise NotFoundError(
        f"host {host_name}",
        f"is not a reachable host of {environment} in {PROJECT_FILE}",
        next=f"choose one of {', '.join(login.label for login in logins)}, or add --env NAME",
    )


def has_hostname(ssh: Ssh, name: str) -> bool:
    """Return whether a host calls itself `name`, as it does in events and notifications."""
    return ssh.run("uname -n", as_root=False).split()[-1:] == [name]


def connect_in_turn(logins: Sequence[Login]) -> Generator[Ssh]:
    """Yield a connection to each reachable host. Raise UnavailableError if there is none."""
    errors: list[UnavailableError] = []
    for login in logins:
        with closing(Ssh(login)) as ssh:
            try:
                ssh.become_root()
            except UnavailableError as error:
                errors.append(error)
                if len(errors) == len(logins):
                    raise
                warn(str(error))
                continue
            yield ssh
