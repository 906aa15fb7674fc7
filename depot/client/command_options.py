"""Shared options and connection helpers for the commands that use a depot.

A command-line option overrides the environment, and Stead's environment variables override
Habitat's. An empty variable counts as unset. The user is warned if a token would be sent to another
host unencrypted.

The client is imported on demand, because installing a file does not need it.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Mapping
from typing import TYPE_CHECKING, Any

import click

from depot.default_address import DEFAULT_URL
from hart.target import Target, host_target
from steadlib.cli.console import show_outcome, warn
from steadlib.cli.declare import Seconds
from steadlib.cli.duration import describe_duration
from steadlib.cli.invocation import DepotAccess, get_invocation
from steadlib.errors import SteadError

if TYPE_CHECKING:
    from depot.client.api import Depot


def depot_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the `--url` and `--auth` options to a command."""
    url_help = (
        f"Depot URL [default: STEAD_DEPOT_URL, HAB_BLDR_URL or {DEFAULT_URL}]. "
        "Set STEAD_PROXY to use a proxy."
    )
    command = click.option(
        "-z",
        "--auth",
        metavar="TOKEN",
        help=(
            "Access token, or aws-sts to use this host's AWS role. "
            "Prefer setting STEAD_TOKEN (or HAB_AUTH_TOKEN)."
        ),
    )(command)
    return click.option("-u", "--url", metavar="URL", help=url_help)(command)


def hook_timeout_option[Command: Callable[..., Any]](command: Command) -> Command:
    help_text = "Timeout for each hook; 0 disables it [default: the package's setting, or 600]."
    add_option = click.option(
        "--hook-timeout", type=Seconds(min=0), metavar="SECONDS", help=help_text
    )
    return add_option(command)


def option_or_env(value: str | None, *names: str) -> str | None:
    """Return an option's value, falling back to the first non-empty environment variable."""
    return value or next((os.environ[name] for name in names if os.environ.get(name)), None)


def create_depot_client(url: str | None, auth: str | None) -> Depot:
    """Create an unopened depot client from the options and the environment.

    Raise UsageError if the URL or the token is invalid.
    """
    from depot.address import get_plaintext_token_warning
    from depot.client.api import Depot

    def warn_retry(error: SteadError, wait_s: float) -> None:
        warn(f"{error.describe()}; next attempt in {describe_duration(wait_s)}")

    token_variable = next(
        (name for name in ("STEAD_TOKEN", "HAB_AUTH_TOKEN") if os.environ.get(name)), "STEAD_TOKEN"
    )
    # Any repository can contain a fleet file, so its depot never gets a variable's token.
    access = None if url else get_invocation().depot
    if access is None:
        url = option_or_env(url, "STEAD_DEPOT_URL", "HAB_BLDR_URL") or DEFAULT_URL
        access = DepotAccess(url, option_or_env(None, token_variable))
    depot = Depot(
        access.url,
        token=auth or access.token,
        authority=access.authority,
        proxy=option_or_env(None, "STEAD_PROXY"),
        retrying=warn_retry,
        checks_version=True,
        token_from="--auth" if auth else token_variable,
    )
    if depot.has_token and (warning := get_plaintext_token_warning(depot.url)):
        warn(warning)
    return depot


def run_with_depot[T](depot: Depot, operation: Callable[[Depot], Coroutine[Any, Any, T]]) -> T:
    """Run `operation` with an open depot client, then close the client and return the result."""
    import asyncio

    async def run() -> T:
        async with depot:
            return await operation(depot)

    return asyncio.run(run())


def resolve_target(target: str | None) -> str:
    """Return the name of the given target, or of this host's target by default.

    Raise FormatError if the target is invalid.
    """
    return str(Target.parse(target) if target else host_target())


def apply_change(
    operation: Callable[[Depot], Coroutine[Any, Any, None]],
    message: str,
    result: Mapping[str, object],
    connection_options: Mapping[str, str | None],
    *,
    as_json: bool,
) -> None:
    """Apply a change to the depot and print a confirmation, or `result` as JSON."""
    run_with_depot(create_depot_client(**connection_options), operation)
    show_outcome(result, message, as_json=as_json)
