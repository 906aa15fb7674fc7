"""Options and helpers shared by the project commands."""

from __future__ import annotations

import click

from stead.environments import PRODUCTION

env_option = click.option(
    "-e",
    "--env",
    "environment",
    default=PRODUCTION,
    envvar="STEAD_ENV",
    metavar="NAME",
    help="Environment to use, such as staging [default: STEAD_ENV, or production].",
)
hosts_option = click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="USER@HOST",
    help="Set the project's hosts, replacing the current list. Can be repeated.",
)
