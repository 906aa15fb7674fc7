"""`stead depot serve` as a real process: started, reached, killed."""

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

from tests.support import forked

START_S = 60.0  # for a loaded machine; a start takes half a second
CHANGED = (
    "import json, sys, stead; from steadlib import limits; "
    "vars(limits).update(json.loads(sys.argv.pop(1))); stead.main()"
)


@dataclass(frozen=True, slots=True)
class Served:
    """A running server."""

    process: subprocess.Popen[bytes]
    url: str
    log: Path

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(30)

    def stop(self) -> int:
        """TERM, and the exit code."""
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(60)

    def peak_kib(self) -> int:
        """The most memory that it ever had resident (VmHWM)."""
        status = Path(f"/proc/{self.process.pid}/status").read_text()
        return int(
            next(line.split()[1] for line in status.splitlines() if line.startswith("VmHWM:"))
        )


def stead(*args: str) -> list[str]:
    return [sys.executable, "-m", "stead", *args]


def token(data: Path, *scopes: str, account: str = "alice") -> str:
    """A token, made by the command."""
    wanted = [part for scope in scopes for part in ("--scope", scope)]
    done = forked.stead(
        "depot", "token", "create", "--data", str(data), "--account", account, "--json", *wanted
    )
    assert done.returncode == 0, done.stderr
    return str(json.loads(done.stdout)["token"])


@contextmanager
def served(
    data: Path,
    *args: str,
    largest_file: int | None = None,
    changed: Mapping[str, float] | None = None,
) -> Iterator[Served]:
    """A server on a free port, ready. Killed at the end of the block if it still runs.
    `largest_file`: RLIMIT_FSIZE in bytes; `changed`: values of steadlib.limits, which nobody can
    change but tests.
    """
    log = data.with_name(f"{data.name}.log")

    def limit() -> None:
        if largest_file is not None:
            resource.setrlimit(
                resource.RLIMIT_FSIZE, (largest_file, resource.getrlimit(resource.RLIMIT_FSIZE)[1])
            )

    with log.open("ab") as stderr:
        program = ["-m", "stead"] if changed is None else ["-c", CHANGED, json.dumps(changed)]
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
        # it only sets a limit
        process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=stderr, preexec_fn=limit)  # noqa: PLW1509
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
        yield Served(process, json.loads(b"".join(lines))["url"], log)
    finally:
        watchdog.cancel()
        if process.poll() is None:
            process.kill()
        process.wait(30)
        assert process.stdout is not None
        process.stdout.close()
