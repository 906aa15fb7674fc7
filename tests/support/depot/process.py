"""Run `stead depot serve` as a subprocess."""

from __future__ import annotations

import json
import resource
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from steadlib import limits
from tests.support import forked

START_S = 60.0  # Startup normally takes 0.5 s; this allows for a heavily loaded machine.
OVERRIDE_LIMITS_SCRIPT = (
    "import json, sys, stead; from steadlib import limits; "
    "vars(limits).update(json.loads(sys.argv.pop(1))); stead.main()"
)


@dataclass(frozen=True, slots=True)
class DepotProcess:
    """A running server."""

    process: subprocess.Popen[bytes]
    url: str
    log: Path

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(30)

    def stop(self) -> int:
        """Send SIGTERM and return the exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(60)

    def peak_kib(self) -> int:
        """Return the server's peak resident memory (VmHWM)."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(
            next(line.split()[1] for line in status.splitlines() if line.startswith("VmHWM:"))
        )


def stead(*args: str) -> list[str]:
    """Return the command line that runs `stead` with these arguments."""
    return [sys.executable, "-m", "stead", *args]


def create_depot_token(data: Path, *scopes: str, account: str = "alice") -> str:
    """Create an access token with `stead depot token create`."""
    scope_options = [part for scope in scopes for part in ("--scope", scope)]
    result = forked.stead(
        "depot",
        "token",
        "create",
        "--data",
        str(data),
        "--account",
        account,
        "--json",
        *scope_options,
    )
    assert result.returncode == 0, result.stderr
    return str(json.loads(result.stdout)["token"])


@contextmanager
def run_depot_process(
    data: Path,
    *args: str,
    largest_file: int | None = None,
    limit_overrides: Mapping[str, float] | None = None,
) -> Iterator[DepotProcess]:
    """Start a server on a free port, wait until it is ready, and kill it when the block exits.

    `largest_file` sets RLIMIT_FSIZE in bytes. `limit_overrides` replaces constants in
    steadlib.limits, which users cannot configure.
    """
    for name in limit_overrides or ():
        assert hasattr(limits, name), f"steadlib.limits has no {name}"
    log = data.with_name(f"{data.name}.log")

    def limit_file_size() -> None:
        if largest_file is not None:
            resource.setrlimit(
                resource.RLIMIT_FSIZE, (largest_file, resource.getrlimit(resource.RLIMIT_FSIZE)[1])
            )

    with log.open("ab") as stderr:
        program = (
            ["-m", "stead"]
            if limit_overrides is None
            else ["-c", OVERRIDE_LIMITS_SCRIPT, json.dumps(limit_overrides)]
        )
        command = [
            sys.executable,
            *program,
            "depot",
            "serve",
            "--data",
            str(data),
            "--port",
            "0",
            "--json",
            *args,
        ]
        # preexec_fn is safe here because it only sets a resource limit.
        process = subprocess.Popen(
            command,
            stdout=subprocess.PIPE,
            stderr=stderr,
            preexec_fn=limit_file_size,  # noqa: PLW1509
        )
    watchdog = threading.Timer(START_S, process.kill)
    watchdog.start()
    try:
        assert process.stdout is not None
        lines: list[bytes] = []
        while not lines or lines[-1].strip() != b"}":
            line = process.stdout.readline()
            assert line, f"the server did not start: {log.read_text()}"
            lines.append(line)
        watchdog.cancel()
        yield DepotProcess(process, json.loads(b"".join(lines))["url"], log)
    finally:
        watchdog.cancel()
        if process.poll() is None:
            process.kill()
        process.wait(30)
        assert process.stdout is not None
        process.stdout.close()
