"""Run `stead` client commands in-process against a depot, from async tests."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from click.testing import CliRunner, Result

import stead


async def invoke(url: str, token: str, command: str, *args: str) -> Result:
    arguments = [*args, "--url", url, "--auth", token]
    result = await asyncio.to_thread(
        CliRunner().invoke, stead.load(command), arguments, catch_exceptions=False
    )
    assert result.exit_code == 0, result.output
    return result


async def run(url: str, token: str, command: str, *args: str) -> str:
    """Run `stead COMMAND` and return its output. Errors propagate as exceptions."""
    return (await invoke(url, token, command, *args)).output


async def run_json(url: str, token: str, command: str, *args: str) -> Any:
    """Run `stead COMMAND --json` and parse stdout, ignoring the depot's log on stderr."""
    return json.loads((await invoke(url, token, command, *args, "--json")).stdout)
