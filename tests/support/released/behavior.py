"""Run the situations of tests/released/situations.toml with any version of Stead.

`python -m tests.support.released.behavior RELEASE [CHAPTER…]` runs them with a release's code, and
writes `behavior-RELEASE.json`. The first time, it also stores the packages that the release builds.
"""

from __future__ import annotations

import json
import os
import shlex
import socket
import subprocess
import sys
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from tests.support.ports import free_port
from tests.support.released import fixed_packages, situations
from tests.support.released.locked_hosts import Installations, Machine
from tests.support.released.releases import STEAD
from tests.support.released.situations import TABLE, Chapter, Result, Situation
from tests.support.waiting import until

SCRIPT_TIMEOUT_S = 180  # This only guards against hangs.
NETWORK_VARIABLES = (
    *("CONDA_CHANNEL_ALIAS", "SSL_CERT_DIR", "SSL_CERT_FILE"),
    *("HTTPS_PROXY", "NO_PROXY", "https_proxy", "no_proxy"),
)
PICK = (sys.executable, "-IS", str(Path(__file__).with_name("pick.py")))
FUNCTIONS = """
eventually() {
    for attempt in $(seq 150); do "$@" && return; sleep 0.4; done
    return 1
}
has() { stead svc status "$1" --json | pick "$2" | grep -qx "$3"; }
"""


class Shell:
    """A user's home directory, in which scripts find one version of Stead on PATH."""

    def __init__(self, home: Path, python: str) -> None:
        self.home = home
        (home / "bin").mkdir()
        for name, command in (("stead", (python, *STEAD)), ("pick", PICK)):
            (home / "bin" / name).write_text(f'#!/bin/sh\nexec {shlex.join(command)} "$@"\n')
            (home / "bin" / name).chmod(0o755)
        self.env = {
            "HOME": str(home),
            "PATH": f"{home}/bin:{os.defpath}",
            "PLANS": str(fixed_packages.PLANS_DIR),
            "PYTHON": sys.executable,
            "STEAD_ROOT": str(home / "root"),
        }

    def call(self, script: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            ["sh", "-ec", FUNCTIONS + script],
            cwd=self.home,
            env=self.env,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=SCRIPT_TIMEOUT_S,
            check=False,
        )

    def require(self, script: str, stdin: str = "") -> str:
        """Run a script that must succeed, and return its output."""
        process = self.call(script, stdin)
        assert process.returncode == 0, f"{script}\n{process.stdout}{process.stderr}"
        return process.stdout


def read_error_code(stderr: str) -> str:
    """Return the `error_code` of the JSON object that ends a command's errors, or ""."""
    last_line = stderr.strip().rpartition("\n")[2]
    return json.loads(last_line)["error_code"] if last_line.startswith("{") else ""


def run_situation(shell: Shell, situation: Situation) -> Result:
    shell.require(situation.given)
    process = shell.call(situation.run)
    print(f"$ {situation.run}\n{process.stderr}", end="")  # pytest shows this after a failure.
    output = shell.require(situation.then, process.stdout)
    lines = output.replace(str(shell.home), "~").splitlines()
    return Result(process.returncode, read_error_code(process.stderr), tuple(lines))


@contextmanager
def run_depot(shell: Shell) -> Iterator[None]:
    """Run a depot, and give the shell its URL and an administrator's token."""
    address = f"127.0.0.1:{free_port()}"
    command = [shell.home / "bin/stead", "depot", "serve", "--listen", address]

    def is_responding() -> bool:
        with urllib.request.urlopen(f"http://{address}/v1/status", timeout=5):
            return True

    log = shell.home / "depot.log"
    with (
        log.open("w") as output,
        subprocess.Popen(command, env=shell.env, stdout=output, stderr=output) as depot,
    ):
        try:
            until("the depot responds", is_responding, details=log.read_text)
            reply = shell.require("stead depot token create --account ann --scope admin --json")
            shell.env["STEAD_TOKEN"] = json.loads(reply)["token"]
            shell.env["STEAD_DEPOT_URL"] = f"http://{address}"
            yield
        finally:
            depot.terminate()


@contextmanager
def refuse_depot_connections(shell: Shell) -> Iterator[None]:
    """Give the shell a depot URL at which nothing listens. The default URL might have a depot."""
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        shell.env["STEAD_DEPOT_URL"] = f"http://127.0.0.1:{reserved.getsockname()[1]}"
        yield


def run_chapter(
    chapter: Chapter, home: Path, pythons: Installations, *, version: str, packages_of: str
) -> dict[str, Result]:
    """Run a chapter with one version of Stead, and with the packages that a release has built."""
    fixed_packages.extract_packages(packages_of, home / "packages")
    shell = Shell(home, pythons[version])
    if chapter.network:
        shell.env |= {name: os.environ[name] for name in NETWORK_VARIABLES if name in os.environ}
    shell.require("stead origin key import < packages/key.pub")
    with ExitStack() as stack:
        stack.enter_context(run_depot(shell) if chapter.depot else refuse_depot_connections(shell))
        if chapter.supervisor:
            options = (f"--url={shell.env['STEAD_DEPOT_URL']}", "--update-period=1")
            Machine(home / "root", pythons, stack).boot(version, *options)
        return {
            name: run_situation(shell, situation) for name, situation in chapter.situations.items()
        }


def main() -> None:
    release, *names = sys.argv[1:]
    record = situations.read_record(release) if names else {}
    with tempfile.TemporaryDirectory(prefix="stead-") as temporary:
        directory = Path(temporary)
        pythons = Installations(directory)
        if not fixed_packages.get_archive(release).exists():
            fixed_packages.store_packages(release, directory / "build", pythons)
        for name in names or TABLE.chapters:
            record[name] = run_chapter(
                TABLE.chapters[name],
                directory / name,
                pythons,
                version=release,
                packages_of=release,
            )
    situations.write_record(release, record)


if __name__ == "__main__":
    main()
