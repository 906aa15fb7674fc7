"""A directory of interdependent plans, for tests of `stead pkg build --all`."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any
from uuid import uuid4

from hart.keys.cache import KeyCache, generate_signing_pair
from tests.support.waiting import DEADLINE_S, until

STEAD = str(Path(sys.executable).with_name("stead"))
# Each plan has a one-letter name, and maps to the names of its dependencies.
LAYERS = {
    "a": "",
    "b": "",
    "c": "ab",
    "d": "b",
    "e": "cd",
    "f": "e",
    "g": "",
    "h": "g",
    "i": "gh",
    "j": "i",
}


def is_command_running(command: list[str]) -> bool:
    """Return whether a process with this command line exists, even inside a sandbox."""
    cmdline = "".join(f"{word}\0" for word in command).encode()
    for process in Path("/proc").glob("[0-9]*/cmdline"):
        with suppress(OSError):
            if process.read_bytes() == cmdline:
                return True
    return False


class Workspace:
    """A directory of plans with its own Stead root directory and signing key."""

    def __init__(self, base: Path, root: str = "root", layers: Mapping[str, str] = LAYERS) -> None:
        self.plans_dir, self.root = base / "plans", base / root
        self.env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        self.env |= {
            "STEAD_ROOT": str(self.root),
            "STEAD_ORIGIN": "acme",
            "STEAD_PACKAGE_FORMAT": "stead",
        }
        keys = KeyCache(self.root / "cache/keys")
        keys.path.mkdir(parents=True, mode=0o700)
        keys.store_pair(generate_signing_pair("acme", "20260101000000", seed=b"s" * 32))
        for name, needs in layers.items():
            self.plan(name, needs)

    def plan(self, name: str, needs: str = "", install: str = 'echo hello >"$out/x"') -> None:
        folder = self.plans_dir / name
        folder.mkdir(parents=True, exist_ok=True)
        deps = [f"acme/{need}" for need in needs]
        (folder / "plan.toml").write_text(
            f"[package]\nname = '{name}'\nversion = '1'\ndeps = {deps}\n[steps]\n"
            f"install = '''{install}'''\n"
        )

    def start(self, *options: str) -> subprocess.Popen[str]:
        command = [
            STEAD,
            "pkg",
            "build",
            "--all",
            str(self.plans_dir),
            "-j",
            "2",
            "--json",
            *options,
        ]
        return subprocess.Popen(
            command,
            env=self.env,
            cwd=self.plans_dir.parent,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def build(self, *options: str, code: int = 0) -> dict[str, Any]:
        """Build all plans, assert the exit code, and return each plan's result by name."""
        process = self.start(*options)
        out, self.stderr = process.communicate(timeout=100)
        assert process.returncode == code, self.stderr
        return {
            entry["plan"].split("/")[1]: entry
            for entry in json.loads(out or '{"plans": []}')["plans"]
        }

    def states(self, *options: str, code: int = 0) -> dict[str, str]:
        return {name: entry["state"] for name, entry in self.build(*options, code=code).items()}

    def installed(self) -> dict[str, int]:
        return {
            folder.name: len(list(folder.glob("1/*")))
            for folder in sorted((self.root / "pkgs/acme").iterdir())
        }

    def kill_during(self, name: str, needs: str, *options: str) -> None:
        """Kill the command while it builds this plan, and wait until the step has ended."""
        step = ["sleep", f"60.{uuid4().int}"]
        self.plan(name, needs, install=" ".join(step))
        process = self.start(*options)

        def has_step_started() -> bool:
            assert process.poll() is None
            return is_command_running(step)

        until("the step has started", has_step_started, retry_on=())
        process.kill()
        process.communicate()
        # If the step outlives the command, it exits by itself after a minute.
        until(
            "the step has exited",
            lambda: not is_command_running(step),
            within_s=60 + DEADLINE_S,
            retry_on=(),
        )
        self.plan(name, needs)
