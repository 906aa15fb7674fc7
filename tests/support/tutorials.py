"""DESCRIBE ME."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from tests.support.fleet.demo_stages import running_under
from tests.support.paths import PROJECT

WITH_HOSTS = PROJECT / "docs/tutorials/own-hosts.md"  # tests/e2e/projects/test_release.py types it
MARK = "=== block {} ends ==="


def blocks(text: str) -> list[tuple[str, list[str]]]:
    """(commands, expected lines) for each `sh` block; the `text` block that may follow it says what
    it prints.
    """
    found: list[tuple[str, list[str]]] = []
    for kind, body in re.findall(r"^```(sh|text)\n(.*?)^```$", text, re.MULTILINE | re.DOTALL):
        if kind == "sh":
            found.append((body, []))
        else:
            assert found, "a text block before any sh block"
            found[-1][1].extend(body.splitlines())
    return found


def matches(expected: str, shown: str) -> bool:
    """Whether a shown line is the expected one; `…` stands for anything."""
    pattern = ".*".join(re.escape(" ".join(part.split())) for part in expected.split("…"))
    return re.fullmatch(pattern, " ".join(shown.split())) is not None


def missing(expected: list[str], shown: list[str]) -> list[str]:
    """Expected lines that do not appear in order."""
    rest = iter(shown)
    return [
        line
        for line in expected
        if line.strip() and not any(matches(line, candidate) for candidate in rest)
    ]


def typed(script: str, folder: Path, *, timeout_s: float, **more: str) -> tuple[int, str]:
    """What one shell that is fed the script ends with and shows. What it started and did not stop
    is stopped.
    """
    kept = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    env = (
        kept
        | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}", "HOME": str(folder)}
        | more
    )
    with (folder / "shown").open("wb") as out:
        shell = subprocess.Popen(
            ["bash", "-c", script],
            cwd=folder,
            env=env,
            stdin=subprocess.DEVNULL,
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        code = shell.wait(timeout=timeout_s)
    finally:
        shell.kill()
        shell.wait()
        # the servers that the shell started; none when all went well
        for line in running_under(folder):
            with suppress(ProcessLookupError):
                os.kill(int(line.split()[0]), signal.SIGTERM)
    return code, (folder / "shown").read_text()


def type_page(
    page: Path, folder: Path, *, timeout_s: float, before: str = "", **variables: str
) -> None:
    """Type all blocks of a page in one shell: no command fails, each shows what the page says, and
    nothing is left running.
    """
    found = blocks(page.read_text())
    script = f"set -eu\n{before}\n" + "".join(
        f"{commands}\necho '{MARK.format(number)}'\n" for number, (commands, _) in enumerate(found)
    )
    code, shown = typed(script, folder, timeout_s=timeout_s, **variables)
    assert code == 0, shown
    for number, (commands, expected) in enumerate(found):
        part = shown.split(MARK.format(number))[0].rsplit("=== block ", 1)[-1].splitlines()
        assert not missing(expected, part), (
            f"after\n{commands}\nnot shown:\n{missing(expected, part)}\nbut\n" + "\n".join(part)
        )
    assert not running_under(folder), "left running"
