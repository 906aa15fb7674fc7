"""Options that many commands share.

An option overrides the environment, and a Stead variable overrides its Habitat equivalent. See
`Root.choose` and `KeyCache.choose`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import click

root_option = click.option(
    "--root",
    metavar="DIR",
    help="Root directory for packages, services and state [default: STEAD_ROOT, or /hab].",
)
keys_option = click.option(
    "--cache-key-path",
    metavar="DIR",
    help="Key cache directory [default: STEAD_KEYS, or cache/keys under the root directory].",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print the output as JSON.")


def cache_options[F: Callable[..., Any]](command: F) -> F:
    """Add the `--root` and `--cache-key-path` options to a command."""
    return root_option(keys_option(command))
