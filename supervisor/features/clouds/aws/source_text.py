"""Validate `--join ec2:…` values without making the CLI import the discovery code."""

from __future__ import annotations

from supervisor.features.clouds.aws.join.core.selector import parse_selector


def check(text: str) -> None:
    """Raise UsageError if the text after `ec2:` is not a valid selector."""
    parse_selector(text)
