"""Validate `--join` values without making the CLI import the discovery implementations."""

from __future__ import annotations

from typing import Final

from steadlib.clouds.registry import Feature, find_cloud, list_prefixes, load_cloud
from steadlib.errors import UsageError

BUILTIN_SCHEMES: Final = ("dns", "srv")  # The schemes that do not need a cloud integration.


def schemes() -> tuple[str, ...]:
    """Return the schemes that `--join` accepts."""
    return (*BUILTIN_SCHEMES, *list_prefixes(Feature.DISCOVERY))


def check_source(text: str) -> None:
    """Raise UsageError if the text is not a valid `--join` value."""
    scheme, colon, target = text.partition(":")
    if colon and (cloud := find_cloud(Feature.DISCOVERY, scheme)):
        load_cloud("supervisor.features", cloud, "source_text").check(target)
    elif scheme not in BUILTIN_SCHEMES or not target:
        raise UsageError(
            f"--join {text}",
            "is not a valid discovery source",
            next="use dns:NAME, srv:NAME, ec2:tag:KEY=VALUE or ec2:asg",
        )
