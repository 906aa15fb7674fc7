"""Run `stead depot` administration commands in-process."""

from __future__ import annotations

import json
from typing import Any

import click
from click.testing import CliRunner


def run(command: click.Command, *args: str) -> Any:
    """Run a command with `--json` and return the parsed output. Errors propagate as exceptions."""
    result = CliRunner().invoke(command, [*args, "--json"], catch_exceptions=False)
    return json.loads(result.stdout)
