"""What the processes and hooks of a simulated host do: what their scripts say, as far as these use
the few commands below.

A script runs in one moment, but for the time that it sleeps. The service of lay_package notes its
starts and signals as the real one does.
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
CONTENT = re.compile(r"\$\(cat (\S+?)\)")


@dataclass(frozen=True, slots=True, kw_only=True)
class Program:
    """Ends with `code`, or by `signal`, after `after_s`; None: it runs until a signal ends it."""

    code: int | None = 0
    signal: int | None = None
    output: str = ""
    after_s: float | None = 0.0
    ignores_term: bool = False
    # the configuration of the service of lay_package, which knows TERM and HUP
    service: Path | None = None
    data: Path = Path()


RUNS = Program(after_s=None)
HANGS = Program(after_s=None, ignores_term=True)


def fails(code: int, output: str = "") -> Program:
    return Program(code=code, output=output)


def note(program: Program, pid: int, what: str) -> None:
    with (program.data / "notes").open("a") as notes:
        notes.write(f"{what} {pid}\n")


def word(program: Program) -> str:
    """What its configuration says now."""
    assert program.service is not None
    return str(json.loads(program.service.read_text())["word"])


class _EndError(Exception):
    """The script is over."""


class Shell:
    """Runs one script. `kill(pid, signal)` reaches the other processes of the host."""

    def __init__(self, pid: int, kill: Callable[[int, int], None]) -> None:
        self._pid, self._kill = pid, kill
        self._does, self._slept_s = Program(), 0.0
        self._output: list[str] = []

    def run(self, script: str) -> Program:
        code = 0
        try:
            for line in script.replace("; ", "\n").splitlines():
                if line.strip() and not line.startswith("#"):
                    code = self._line(line.strip())
            self._does = Program(code=code)
        except _EndError:
            pass
        after_s = None if self._does.after_s is None else self._slept_s
        return replace(
            self._does,
            after_s=after_s,
            output="\n".join([*self._output, *filter(None, [self._does.output])]),
        )

    def _line(self, line: str) -> int:
        first, *more = OPERATORS.split(line)
        code = self._command(first)
        for operator, command in zip(more[::2], more[1::2], strict=True):
            if (code == 0) == (operator == "&&"):
                code = self._command(command)
        return code

    def _command(self, command: str) -> int:
        match self._words(command):
            case ["true"]:
                return 0
            case ["test", "-e", path]:
                return 0 if Path(path).exists() else 1
            case ["test", one, "=", other]:
                return 0 if one == other else 1
            case ["touch", path]:
                Path(path).touch()
            case ["echo", *said, ">>", path]:
                with Path(path).open("a") as file:
                    file.write(" ".join(said) + "\n")
            case ["echo", *said]:
                self._output.append(" ".join(said))
            case ["sleep", seconds]:
                self._slept_s += float(seconds)
            case ["exit", *code]:
                self._end(Program(code=int(code[0]) if code else 0))
            case ["kill", number, pid]:
                sent = signal.Signals[f"SIG{number.removeprefix('-')}"]
                if int(pid) == self._pid:
                    self._end(Program(code=None, signal=sent))
                self._kill(int(pid), sent)
            case ["exec", _, program, config, data] if program.endswith("service.py"):
                self._end(self._service(Path(config), Path(data)))
            case _:
                raise AssertionError(f"a simulated program cannot do this: {command}")
        return 0

    def _words(self, command: str) -> list[str]:
        """Without variables of the command's environment."""
        words = shlex.split(
            CONTENT.sub(
                lambda found: _content(Path(found[1])), command.replace("$$", str(self._pid))
            )
        )
        return [word for word in dropwhile(lambda word: "=" in word, words) if word != ">&2"]

    def _end(self, program: Program) -> None:
        self._does = program
        raise _EndError

    def _service(self, config: Path, data: Path) -> Program:
        told = json.loads(config.read_text())
        does = Program(
            after_s=None,
            output=f"hello from {told['word']}",
            ignores_term=bool(told["stubborn"]),
            service=config,
            data=data,
        )
        note(does, self._pid, f"start {told['word']}")
        (data / "up").unlink(missing_ok=True)
        if told["crash"]:
            return replace(does, code=7, after_s=0.0)
        (data / "up").write_text(str(self._pid))
        return does


def _content(path: Path) -> str:
    return path.read_text().strip() if path.exists() else ""
