"""The `stead studio` commands, which open a plan's build environment.

As in Habitat, a studio is a build environment in which the user can run commands interactively.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

from builder.cli.options import DEFAULT_CHANNEL, get_first_env
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.studio import clear
from builder.studio import run as run_in_studio
from hart.keys.cache import KeyCache
from hart.root import Root
from steadlib.cli import declare
from steadlib.cli.console import show_outcome
from steadlib.cli.options import json_option, root_option
from steadlib.linux.cpus import count_cpus


def studio_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options that all studio commands share."""
    for option in (
        click.option(
            "--pass-env",
            metavar="NAME",
            multiple=True,
            help=(
                "Pass this environment variable to the studio, for example HTTPS_PROXY. "
                "Can be repeated."
            ),
        ),
        click.option(
            "--no-sandbox",
            is_flag=True,
            help="Disable the sandbox, so that commands can read and write your files.",
        ),
        click.option("-u", "--url", metavar="URL", help="Depot that provides the dependencies."),
        click.option(
            "--origin",
            metavar="ORIGIN",
            help="Origin to build for [default: STEAD_ORIGIN, HAB_ORIGIN, or the plan's origin].",
        ),
        root_option,
    ):
        command = option(command)
    return command


def make_build_options(root: str | None, params: dict[str, Any]) -> Options:
    stead_root = Root.choose(root, os.environ)
    return Options(
        root=stead_root,
        keys=KeyCache.choose(stead_root, os.environ),
        results=Path("results").absolute(),
        environ=dict(os.environ),
        now_s=0.0,  # Studios use a fixed release, so the time is irrelevant.
        jobs=count_cpus(),
        channel=get_first_env("STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL,
        origin=params["origin"] or get_first_env("STEAD_ORIGIN", "HAB_ORIGIN"),
        depot_url=params["url"] or get_first_env("STEAD_DEPOT_URL", "HAB_BLDR_URL"),
        token=get_first_env("STEAD_TOKEN", "HAB_AUTH_TOKEN"),
        proxy=get_first_env("STEAD_PROXY"),
        sandbox=not params["no_sandbox"],
        pass_env=params["pass_env"],
    )


@declare.command("studio enter", "Open a shell in a plan's build environment", needs_linux=True)
@click.argument("context", metavar="[DIR]", default=".", type=click.Path(path_type=Path))
@studio_options
def enter(context: Path, root: str | None, **given: Any) -> int:
    """Open a shell in the build environment of the plan in DIR.

    The shell has the plan's unpacked sources, dependencies and variables. To run a step of a
    plan.toml, use a command such as `step build`. Files are kept until `stead studio rm` or the
    next build.
    """
    return run_in_studio(context, (), make_build_options(root, given), Reporter())


@declare.command(
    "studio run",
    "Run a command in a plan's build environment",
    needs_linux=True,
    forwards_arguments=True,
)
@click.option(
    "-C",
    "--directory",
    "context",
    metavar="DIR",
    default=".",
    type=click.Path(path_type=Path),
    help="Plan directory.",
)
@studio_options
@click.argument("command", nargs=-1, required=True)
def run(context: Path, command: tuple[str, ...], root: str | None, **given: Any) -> int:
    """Run COMMAND in the plan's build environment and exit with its exit code.

    A single argument that contains spaces is interpreted by the shell.
    """
    argv = ("eval", command[0]) if len(command) == 1 else command
    return run_in_studio(context, argv, make_build_options(root, given), Reporter())


@declare.command("studio rm", "Remove a plan's studio and build caches")
@click.argument("context", metavar="[DIR]", default=".", type=click.Path(path_type=Path))
@studio_options
@json_option
def rm(context: Path, root: str | None, as_json: bool, **given: Any) -> None:
    """Remove the studio and the build caches of the plan in DIR."""
    removed = clear(context, make_build_options(root, given))
    show_outcome(
        {"removed": removed}, "removed" if removed else "nothing to remove", as_json=as_json
    )
