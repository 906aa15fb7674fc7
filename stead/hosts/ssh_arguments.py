"""Build the options and the remote command line for `ssh`."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Final

# Each option maps to the value that `ssh -G` prints when it is unset, and the default that Stead
# uses instead.
DEFAULTS: Final = {
    "connecttimeout": ("none", "10"),
    # With OpenSSH's three probes, a lost host is noticed within 30 seconds.
    "serveraliveinterval": ("0", "7"),
    # Without this, a shared connection closes for all commands when the one that opened it exits.
    "controlpersist": ("no", "30"),
}
# Any other value of these options prevents a remote command from running or from reading input.
REQUIRED: Final = {
    "remotecommand": "none",
    "sessiontype": "default",
    "stdinnull": "no",
    "forkafterauthentication": "no",
}
# Inside single quotes, csh interprets ! and newlines, and fish interprets \\ and \'.
UNSAFE_BYTE: Final = re.compile(rb"[^ -~]|[!'\\]")


def choose_options(config: Mapping[str, str], control_path: str) -> list[str]:
    """Return the `ssh` options to add, given the user's configuration from `ssh -G`.

    Command-line options take precedence, so a default is only passed if the user has not set the
    option. A required value is only passed if the configured value differs, because old versions of
    ssh do not support these options.
    """
    options = {
        name: value for name, (unset, value) in DEFAULTS.items() if config.get(name, unset) == unset
    }
    options |= {name: value for name, value in REQUIRED.items() if config.get(name, value) != value}
    if config.get("controlpath", "none") == "none":
        options |= {"controlmaster": "auto", "controlpath": control_path}
    return [f"-o{name}={value}" for name, value in options.items()]


def encode_command(command: Sequence[str]) -> str:
    """Return a command line that runs `command` with its exact arguments in any login shell.

    sshd passes the line to the user's login shell, whose quoting rules are unknown. The line
    therefore uses only single-quoted text that sh, bash, zsh, csh and fish all read literally.
    Other bytes are encoded as octal escapes, which `sh` decodes. Standard input remains available
    to the command.
    """
    script = os.fsencode(f"exec {shlex.join(command)}")
    escaped = UNSAFE_BYTE.sub(lambda match: b"\\0%03o" % ord(match[0]), script).decode()
    return f"""exec sh -c 'eval "$(printf %b "$1")"' sh '{escaped}'"""
