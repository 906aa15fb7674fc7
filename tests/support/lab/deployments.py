"""Helpers that deploy the sample application `greeter` to test hosts and interrupt commands.

The application's home page consists of a word from its source code and the variable MOOD. It is
initially "one fine".
"""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import suppress

from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, format_host_options

DOMAIN = "greeter.test"
# This line of stead.toml shortens the health-check period of a rollout.
FAST_ROLLOUT = 'healthy-for = "1s"\n'
SECRET = "hunter2-of-the-project"


def deploy_greeter(laptop: Laptop, count: int, extra_settings: str = "") -> list[str]:
    """Boot `count` hosts, deploy `greeter` to them, and return their SSH logins."""
    hosts = laptop.lab.boot(count)
    laptop.lab.point_dns(DOMAIN, *hosts)
    output = laptop.create("greeter", FAST_ROLLOUT + extra_settings).stead(
        "up", *format_host_options(hosts), f"--domain={DOMAIN}"
    )
    assert output.splitlines()[-1].startswith(
        f"https://{DOMAIN} serves greeter 1.0.0 on {count} host{'s' * (count > 1)} (commit "
    )
    laptop.commit()
    return hosts


def fetch_pages(lab: Lab, hosts: list[str], domain: str = DOMAIN) -> set[str]:
    """Request the home page from each host, and return the distinct responses."""
    return {lab.get(host, domain) for host in hosts}


def kill_command(process: subprocess.Popen[str]) -> None:
    """Kill a command and its SSH connections."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    assert process.stdout is not None
    process.stdout.close()


def read_until(process: subprocess.Popen[str], text: str) -> None:
    """Read a command's output up to the first line that contains `text`."""
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        if text in line:
            return
        lines.append(line)
    raise AssertionError(f"no {text!r} in {''.join(lines)}")
