"""The `stead open` command, which opens a project's dashboard through an SSH tunnel."""

from __future__ import annotations

import click

from stead.cli.project import host_access
from stead.cli.project.operate import host_option
from stead.cli.project.options import env_option
from stead.files import project_directory
from steadlib.cli import declare
from steadlib.cli.options import json_option


@declare.command(
    "open",
    "Open this project's dashboard in a browser",
    section=declare.Section.DEPLOY,
    synonyms="dashboard ui",
)
@click.option("--no-browser", is_flag=True, help="Only print the sign-in link.")
@host_option
@env_option
@json_option
def open_dashboard(environment: str, host: str | None, *, no_browser: bool, as_json: bool) -> None:
    """Forward the dashboard of a host to this machine over SSH, and sign in to it.

    The printed link works once. The dashboard is available until you press Ctrl-C, and for at most
    12 hours.

    Example:  stead open
    """
    checkout = project_directory.find_project(environment)
    host_access.open_dashboard(checkout, host, opens_browser=not no_browser, as_json=as_json)
