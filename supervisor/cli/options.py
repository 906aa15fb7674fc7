"""The options that the supervisor's commands share, and the choice of the root directory."""

from __future__ import annotations

import os

import click

from hart.root import Root
from steadlib.cli.invocation import get_remote_host
from supervisor.base.control.not_running import find_running_roots, suggest_roots

no_wait_option = click.option(
    "--no-wait",
    is_flag=True,
    help="Return once the request is recorded, without waiting for it to complete.",
)


def choose_root(option: str | None) -> Root:
    return Root.choose(option, os.environ)


def build_wrong_root_hint(root: str | None, advice: str) -> tuple[str, str]:
    """Return a (cause suffix, advice) tuple for an error about a missing object.

    If the user did not select a root directory, the text points out that the default root may be
    the wrong one.
    """
    if root or os.environ.get("STEAD_ROOT") or get_remote_host():
        return "", advice
    searched_root = choose_root(root).path
    other_roots = [path for path in find_running_roots() if path != str(searched_root)]
    if other_roots:
        advice = suggest_roots(other_roots)
    return f"; STEAD_ROOT is not set, so {searched_root} was searched", advice
