"""The `stead status` command."""

from __future__ import annotations

from stead.cli.project.operate import no_service_argument
from stead.cli.project.options import env_option
from stead.cli.project.status_report import show_report
from stead.files import project_directory
from steadlib.cli import declare
from steadlib.cli.options import json_option
lazy from stead.cli.project.status_gathering import fetch_report


@declare.command(
    "status", "Show the status of this project on all its hosts", section=declare.Section.DEPLOY
)
@no_service_argument
@env_option
@json_option
def status(environment: str, *, as_json: bool) -> int:
    """Check the project, and show its release, services, certificates and last backup.

    The hosts check themselves, and this machine requests the site from each of them. The exit code
    is 12 if a check fails, for example because of failing requests, a closed port, a full disk or a
    lost host. Each cause is printed first, with its symptoms and its remedy. A project that is "at
    risk" or "unverified" does not affect the exit code.

    This is equivalent to running `stead svc status`, `rollout status` and `certificate list` on the
    hosts.
    """
    checkout = project_directory.find_project(environment, local_command="stead svc status")
    return show_report(fetch_report(checkout), as_json=as_json)
