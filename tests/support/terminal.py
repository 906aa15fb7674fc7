"""Run a program in an emulated terminal, and read what its user would see."""

import errno
import os
import pty
import subprocess
import termios
import time
from collections.abc import Iterator, Mapping, Sequence

import pyte

READ_SIZE = 65536


def watch_program(
    command: Sequence[str], columns: int, rows: int, environ: Mapping[str, str]
) -> Iterator[tuple[float, pyte.Screen]]:
    """Yield the elapsed seconds and the screen after each output. Fail if the program does."""
    screen = pyte.Screen(columns, rows)
    stream = pyte.ByteStream(screen)
    controller, terminal = pty.openpty()
    termios.tcsetwinsize(terminal, (rows, columns))
    variables = {**environ, "TERM": "xterm-256color"}
    for name in ("NO_COLOR", "COLUMNS", "LINES"):
        variables.pop(name, None)
    started_s = time.monotonic()
    with (
        open(controller, "rb", buffering=0) as output,
        subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal, env=variables
        ) as process,
    ):
        os.close(terminal)
        try:
            while data := output.read(READ_SIZE):
                stream.feed(data)
                yield time.monotonic() - started_s, screen
        except OSError as error:
            if error.errno != errno.EIO:  # This is how a terminal reports the end.
                raise
    assert process.returncode == 0, "\n".join(screen.display)
