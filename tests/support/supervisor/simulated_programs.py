"""A minimal shell interpreter that runs the hook scripts of simulated hosts.

Only the commands in `Shell._run_command` are supported. A script's side effects happen immediately,
and `sleep` only delays its exit. The sample service from real_supervisor.py is emulated, and
records its starts and signals as the real one does.
"""

from __future__ import annotations

import json
import re
import shlex
import signal
from collections.abc import Callable
from dataclasses import dataclass, replace
from itertools import dropwhile
from pathlib import Path

OPERATORS = re.compile(r" (&&|\|\|) ")
CAT_SUBSTITUTION = re.compile(r"\$\(cat (\S+?)\)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """The behaviour of a simulated process.

    It exits with `code`, or dies from `signal`, after `after_s` seconds. If `after_s` is None, it
    runs until it is killed.
    """

    code: int | None = 0
    signal: int | None = None
    output: str = ""
    after_s: float | None = 0.0
    ignores_term: bool = False
    # The config file, if this program is the sample service, which handles SIGTERM and SIGHUP.
    service: Path | None = None
    data: Path = Path()


RUNS_FOREVER = Program(after_s=None)
HANGS = Program(after_s=None, ignores_term=True)


def fails(code: int, output: str = "") -> Program:
    return Program(code=code, output=output)


def record_event(program: Program, pid: int, event: str) -> None:
    with (program.data / "notes").open("a") as notes:
        notes.write(f"{event} {pid}\n")


def word(program: Program) -> str:
    """Return the current `word` setting from the sample service's config file."""
    assert program.service is not None
    return str(json.loads(program.service.read_text())["word"])


class _ScriptExitError(Exception):
    """Raised to stop interpreting a script."""


class Shell:
    """An interpreter for one script. It signals other processes by calling `kill(pid, signal)`."""

    def __init__(self, pid: int, kill: Callable[[int, int], None]) -> None:
        self._pid, self._kill = pid, kill
        self._program, self._slept_s = Program(), 0.0
        self._output: list[str] = []

    def run(self, script: str) -> Program:
        code = 0
        try:
            for line in script.replace("; ", "\n").splitlines():
                if line.strip() and not line.startswith("#"):
                    code = self._run_line(line.strip())
            self._program = Program(code=code)
        except _ScriptExitError:
            pass
        after_s = None if self._program.after_s is None else self._slept_s
        return replace(
            self._program,
            after_s=after_s,
            output="\n".join([*self._output, *filter(None, [self._program.output])]),
        )

    def _run_line(self, line: str) -> int:
        first, *rest = OPERATORS.split(line)
        code = self._run_command(first)
        for operator, command in zip(rest[::2], rest[1::2], strict=True):
            if (code == 0) == (operator == "&&"):
                code = self._run_command(command)
        return code

    def _run_command(self, command: str) -> int:
        match self._split_words(command):
            case ["true" | "false" as name]:
                return 0 if name == "true" else 1
            case ["test", "-e", path]:
                return 0 if Path(path).exists() else 1
            case ["test", left, "=", right]:
                return 0 if left == right else 1
            case ["touch", path]:
                Path(path).touch()
            case ["echo", *words, ">>", path]:
                with Path(path).open("a") as file:
                    file.write(" ".join(words) + "\n")
            case ["echo", *words]:
                self._output.append(" ".join(words))
            case ["sleep", seconds]:
                self._slept_s += float(seconds)
            case ["exit", *code]:
                self._exit(Program(code=int(code[0]) if code else 0))
            case ["kill", number, pid]:
                sent = signal.Signals[f"SIG{number.removeprefix('-')}"]
                if int(pid) == self._pid:
                    self._exit(Program(code=None, signal=sent))
                self._kill(int(pid), sent)
            case ["exec", _, program, config, data] if program.endswith("service.py"):
                self._exit(self._start_sample_service(Path(config), Path(data)))
            case _:
                raise AssertionError(f"a simulated program cannot do this: {command}")
        return 0

    def _split_words(self, command: str) -> list[str]:
        """Expand and split a command, dropping leading environment assignments."""
        words = shlex.split(
            CAT_SUBSTITUTION.sub(
                lambda match: _read_if_exists(Path(match[1])), command.replace("$$", str(self._pid))
            )
        )
        return [word for word in dropwhile(lambda word: "=" in word, words) if word != ">&2"]

    def _exit(self, program: Program) -> None:
        self._program = program
        raise _ScriptExitError

    def _start_sample_service(self, config: Path, data: Path) -> Program:
        settings = json.loads(config.read_text())
        program = Program(
            after_s=None,
            output=f"hello from {settings['word']}",
            ignores_term=bool(settings["stubborn"]),
            service=config,
            data=data,
        )
        record_event(program, self._pid, f"start {settings['word']}")
        (data / "up").unlink(missing_ok=True)
        if settings["crash"]:
            return replace(program, code=7, after_s=0.0)
        (data / "up").write_text(str(self._pid))
        return program


def _read_if_exists(path: Path) -> str:
    return path.read_text().strip() if path.exists() else ""
