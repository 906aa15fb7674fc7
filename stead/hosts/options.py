"""The options and messages that the commands of projects and fleets share."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

import click

from steadlib.cli.console import say

yes_option = click.option("-y", "--yes", is_flag=True, help="Do not prompt for confirmation.")


def show_equivalent_command(args: Sequence[str], host_label: str) -> None:
    """Print the lower-level command that a project command is equivalent to."""
    say(f"on {host_label}: stead {shlex.join(args)}")
