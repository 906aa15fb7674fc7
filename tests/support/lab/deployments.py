"""DESCRIBE ME."""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import suppress

from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.scramble import unscramble

DOMAIN, QUICK = "greeter.test", 'healthy-for = "1s"\n'
SECRET = "hunter2-of-the-project"


def deployed(ann: Laptop, count: int, more: str = "") -> list[str]:
    hosts = ann.lab.boot(count)
    ann.lab.point(DOMAIN, *hosts)
    said = ann.create("greeter", QUICK + more).stead("up", *naming(hosts), f"--domain={DOMAIN}")
    assert said.splitlines()[-1].startswith(
        f"https://{DOMAIN} serves greeter 1.0.0 on {count} host{'s' * (count > 1)} (commit "
    )
    ann.commit()
    return hosts


def pages(lab: Lab, hosts: list[str], domain: str = DOMAIN) -> set[str]:
    return {lab.get(host, domain) for host in hosts}


def cut(process: subprocess.Popen[str]) -> None:
    """The command, and its connections."""
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)
    process.wait()
    assert process.stdout is not None
    process.stdout.close()


def read_until(process: subprocess.Popen[str], text: str) -> None:
    assert process.stdout is not None
    lines = []
    for line in process.stdout:
        if text in unscramble(line):
            return
        lines.append(line)
    raise AssertionError(f"no {text!r} in {''.join(lines)}")
