"""DESCRIBE ME."""

from __future__ import annotations

import asyncio
import json
from typing import Any

from click.testing import CliRunner, Result

import stead


async def invoke(url: str, token: str, command: str, *args: str) -> Result:
    call = [*args, "--url", url, "--auth", token]
    done = await asyncio.to_thread(
        CliRunner().invoke, stead.load(command), call, catch_exceptions=False
    )
    assert done.exit_code == 0, done.output
    return done


async def run(url: str, token: str, command: str, *args: str) -> str:
    """What `stead COMMAND` prints; its error is raised."""
    return (await invoke(url, token, command, *args)).output


async def facts(url: str, token: str, command: str, *args: str) -> Any:
    """Likewise with `--json`, without the log of the depot in this process."""
    return json.loads((await invoke(url, token, command, *args, "--json")).stdout)
