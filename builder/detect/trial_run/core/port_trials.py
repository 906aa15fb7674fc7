"""Work out how to set the port of a program that ignores the port in its plan.

All candidate environment variables are set to different numbers in a single run, so the port that
opens identifies the variable that the program reads.

Command-line options are tried one per run, because most programs exit on an unknown option. The
candidates come from the program's help text, as does the subcommand that starts the server.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Final

from builder.detect.application import Port
from builder.detect.port import OTHER_SERVICE_VARIABLE

# No other service runs in the sandbox, so these ports are free.
FIRST_CANDIDATE_PORT: Final = 28_100
TRIAL_PORT: Final = 28_099
SECOND_INSTANCE_PORT: Final = 28_098
COMMON_VARIABLES: Final = (
    "PORT",
    "HTTP_PORT",
    "SERVER_PORT",
    "APP_PORT",
    "WEB_PORT",
    "LISTEN_PORT",
    "LISTEN_ADDR",
    "BIND_ADDR",
    "ADDR",
    "ADDRESS",
)
# Matches a name in source code that may configure a port, such as API_PORT or HTTP_ADDR.
CANDIDATE_VARIABLE: Final = re.compile(
    r"\b[A-Z][A-Z0-9_]*(?:PORT|ADDR|ADDRESS|LISTEN|BIND)(?:_NUMBER)?\b"
)
PORT_VARIABLE: Final = re.compile(r"(?:.*_)?PORT(?:_NUMBER)?")
ADDRESS_VARIABLE: Final = re.compile(r"(?:.*_)?(?:ADDR|ADDRESS|LISTEN|BIND)")
CONVENTIONAL_OPTIONS: Final = ("--port={port}", "-p {port}", "{port}")
# Subcommands that typically start a server.
SERVE_SUBCOMMANDS: Final = ("serve", "server", "web", "start", "run", "daemon", "http")
# Captures "serve" in an indented line of a help text, such as "  serve   Start the server".
HELP_SUBCOMMAND: Final = re.compile(r"^[ \t]+([a-z]+)(?=,|[ \t]{2,}|[ \t]*$)", re.MULTILINE)
# Captures an option and its description in a line such as "  -p, --port int   Port to listen on".
# The description may be on the next line.
HELP_OPTION: Final = re.compile(
    r"^[ \t]+(?:-\w,? )?(--?[\w-]*(?:port|addr|address|listen|bind|http))\b(?!-)(.*(?:\n"
    r"[ \t]{5,}(?!-).*)?)",
    re.MULTILINE,
)
# Matches text that suggests that an option takes HOST:PORT rather than only a port.
ADDRESS_HINT: Final = re.compile(r"(?i)addr|listen|bind|[\w.]*:\d{2,5}\b")
UNRELATED_OPTION: Final = re.compile(
    r"(?i)proxy|metric|debug|admin|tls|redis|smtp|mail|database|cluster|peer|remote|pprof|grpc"
)
# The maximum number of options to try from the help text. Each one costs a trial run.
HELP_OPTIONS_MAX: Final = 4
ANY_HOST_PREFIX: Final = "0.0.0.0:"


def build_port_variables(texts: Iterable[str]) -> dict[str, str]:
    """Return the candidate port variables, each set to a different port.

    `texts` contains the program's source code, which is searched for variable names.
    """
    names_in_code = [name for text in texts for name in CANDIDATE_VARIABLE.findall(text)]
    names = dict.fromkeys([*names_in_code, *COMMON_VARIABLES])
    candidates = [
        name
        for name in names
        if (PORT_VARIABLE.fullmatch(name) or ADDRESS_VARIABLE.fullmatch(name))
        and not OTHER_SERVICE_VARIABLE.search(name)
    ]
    variables: dict[str, str] = {}
    for port, name in enumerate(candidates, start=FIRST_CANDIDATE_PORT):
        host = ANY_HOST_PREFIX if ADDRESS_VARIABLE.fullmatch(name) else ""
        variables[name] = f"{host}{port}"
    return variables


def find_serve_subcommand(output: str) -> str:
    """Return the subcommand that starts the server if the output is a help text, or else ""."""
    # This matches both "Commands" and "Subcommands".
    subcommands = HELP_SUBCOMMAND.findall(output) if "ommands" in output else []
    return next((name for name in SERVE_SUBCOMMANDS if name in subcommands), "")


def list_port_options(help_text: str) -> tuple[str, ...]:
    """Return the options that might set the port, with {port} as a placeholder.

    The options in the program's help text come before the conventional ones.
    """
    candidates = [
        (name, description)
        for name, description in HELP_OPTION.findall(help_text)
        if not UNRELATED_OPTION.search(name)
    ]
    # Try the options with "port" in their name first.
    candidates.sort(key=lambda option: "port" not in option[0])
    templates: list[str] = []
    for name, description in candidates[:HELP_OPTIONS_MAX]:
        takes_address = "port" not in name and ADDRESS_HINT.search(name + description)
        host = ANY_HOST_PREFIX if takes_address else ""
        templates.append(f"{name}={host}{{port}}")
    return tuple(dict.fromkeys([*templates, *CONVENTIONAL_OPTIONS]))


def identify_port_variable(
    environ: Mapping[str, str], port: int | None, default_port: int
) -> Port | None:
    """Return a Port for the variable that was set to the observed port, or None.

    `default_port` is the port on which the program listens if the variable is unset.
    """
    name = next(
        (name for name, value in environ.items() if value.rpartition(":")[2] == str(port)), None
    )
    if name is None:
        return None
    host = ANY_HOST_PREFIX if ":" in environ[name] else ""
    return Port(number=default_port, variable=name, value=host + "{port}")
