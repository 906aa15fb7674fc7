"""Find the programs that a script needs in order to start. This module performs no I/O."""

from __future__ import annotations

import re
from typing import Final

PACKAGE_PATH: Final = re.compile(r"\{\{\{?\s*(?:sh\s+)?pkg\.path\s*\}?\}\}")
# Captures the program in a line such as `PORT=80 exec "/bin/server" --verbose`. An indented line
# is probably conditional.
EXEC_LINE: Final = re.compile(r"(?:\w+=\S*[ \t]+)*exec[ \t]+(\S+)")
# Matches a name or an absolute path that needs no expansion.
LITERAL_PROGRAM: Final = re.compile(r"\w[\w.+-]*|/[\w./+@-]+")
# Matches the commands with which a script may change where programs or libraries are found.
SETS_PATH: Final = re.compile(r"(?m)\bPATH=|^[ \t]*(?:\.|source|eval)[ \t]")
SETS_LIBRARY_PATH: Final = re.compile(
    r"(?m)LD_LIBRARY_PATH|LD_PRELOAD|--library-path|^[ \t]*(?:\.|source|eval)[ \t]"
)


def parse_interpreter(script: str) -> str:
    """Return the path in a `#!` line, the name that it passes to env, or "" if it is unknown."""
    line = script.partition("\n")[0]
    if not line.startswith("#!") or "{{" in line:
        return ""
    # For the kernel, a carriage return is a part of the last word.
    program, *arguments = re.split(r"[ \t]+", line[2:].strip(" \t"))
    if program in ("/usr/bin/env", "/bin/env"):
        name = next((word for word in arguments if word != "-S"), "")
        return name if LITERAL_PROGRAM.fullmatch(name.rstrip("\r")) else ""
    return program if program.startswith("/") else ""


def parse_command(hook: str, prefix: str) -> str:
    """Return the program that a hook's last line executes, or "" if it is not certain."""
    last_line = hook.replace("\\\n", " ").rstrip().rpartition("\n")[2]
    match = EXEC_LINE.match(PACKAGE_PATH.sub(lambda _: prefix, last_line))
    if not match or any(match[1].count(quote) % 2 for quote in "\"'"):  # The path has a space.
        return ""
    program = re.sub(r"[\"']", "", match[1])
    if not LITERAL_PROGRAM.fullmatch(program):
        return ""
    return program if "/" in program or not SETS_PATH.search(hook) else ""
