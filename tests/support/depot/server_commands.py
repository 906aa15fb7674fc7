"""DESCRIBE ME."""

from __future__ import annotations

import json
from typing import Any

import click
from click.testing import CliRunner


def run(command: click.Command, *args: str) -> Any:
    """A command's JSON; its errors come out as they are."""
    done = CliRunner().invoke(command, [*args, "--json"], catch_exceptions=False)
    return json.loads(done.stdout)
