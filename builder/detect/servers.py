"""Add host and port options to the start commands of well-known servers.

Options that a command already has are kept. A literal port number in the command becomes the
configured port.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from builder.detect.application import Port, StartCommand


class Server(NamedTuple):
    """A well-known server's default port and the options that a service needs.

    Each key of `options` lists the spellings of one option, separated by spaces. Its value is the
    text to append to a command that has none of them.
    """

    default_port: int
    options: Mapping[str, str]


# The keys are the words with which each server's command starts.
SERVERS = {
    "uvicorn": Server(8000, {"--host": "--host {host}", "--port": "--port {port}"}),
    "gunicorn": Server(8000, {"-b --bind": "--bind {host}:{port}"}),
    "hypercorn": Server(8000, {"-b --bind": "--bind {host}:{port}"}),
    "granian": Server(8000, {"--host": "--host {host}", "--port": "--port {port}"}),
    "daphne": Server(8000, {"-b --bind": "--bind {host}", "-p --port": "--port {port}"}),
    "waitress-serve": Server(8080, {"--listen --port": "--listen={host}:{port}"}),
    "fastapi run": Server(8000, {"--host": "--host {host}", "--port": "--port {port}"}),
    "streamlit run": Server(
        8501,
        {
            "--server.headless": "--server.headless true",
            "--server.address": "--server.address {host}",
            "--server.port": "--server.port {port}",
        },
    ),
    "next start": Server(
        3000, {"-H --hostname": "--hostname {host}", "-p --port": "--port {port}"}
    ),
    "http-server": Server(8080, {"-a": "-a {host}", "-p --port": "-p {port}"}),
    "serve": Server(3000, {"-l --listen -p": "--listen tcp://{host}:{port}"}),
    "bundle exec puma": Server(9292, {"-b --bind -p --port -C": "--bind tcp://{host}:{port}"}),
    "bundle exec rackup": Server(
        9292, {"-o --host": "--host {host}", "-p --port": "--port {port}"}
    ),
    "rackup": Server(9292, {"-o --host": "--host {host}", "-p --port": "--port {port}"}),
    "bundle exec rails server": Server(
        3000,
        {
            "-b --binding": "--binding {host}",
            "-p --port": "--port {port}",
            "-P --pid": "--pid /dev/null",
        },
    ),
}
# `flask run` is matched separately because it may have options between its two words.
FLASK_SERVER = Server(5000, {"-h --host": "--host {host}", "-p --port": "--port {port}"})
# Servers that support socket activation, with the arguments that enable it.
SOCKET_ACTIVATION_OPTIONS = {
    "gunicorn": "",
    "uvicorn": " ${LISTEN_FDS:+--fd 3}",
}
FLASK_RUN = re.compile(r"^flask\b.*\brun\b")
# Matches a port number in `--port 8000`, `--bind 0.0.0.0:8000`, `runserver 8000` and the like.
LITERAL_PORT = re.compile(
    r"((?:--(?:server[.-])?port|-p)[= ]?"
    r"|(?:--bind|--listen|-b|-l|-S)[= ]?[\w./]*:(?://[\w.]*:)?"
    r"|http\.server "
    r"|runserver (?:[\w.]+:)?)"
    r"(?P<port>\d{2,5})\b"
)
# Matches a static file server, such as `npx serve`, `vite preview` or `python -m http.server`.
FILE_SERVER = re.compile(
    r"(?:(?:npx|bunx|pnpm exec|yarn exec) (?:(?:--yes|-y) )?)?"
    r"(?:http-server|serve|sirv|live-server|lite-server)(?=\s|$)"
    r"|vite preview\b"
    r"|python[\d.]* -m (?:SimpleHTTPServer|http\.server)\b"
)
# Matches shell operators, and also quoted text so that operators inside it are skipped.
OPERATOR = re.compile(r"""'[^']*'|"(?:\\.|[^"\\])*"|\\.|&&|\|\||[|;&]""")
# Matches a port that is passed as the final positional argument.
TRAILING_PORT = re.compile(r"(\s)(?P<port>\d{4,5})$")


def split_last_command(command: str) -> tuple[str, str] | None:
    """Split shell code into the preceding commands and the final command.

    Return None if the commands are joined by `|`, `&` or `||`.
    """
    operators = [
        match for match in OPERATOR.finditer(command) if match[0].startswith(("|", ";", "&"))
    ]
    if any(operator[0] in {"|", "&", "||"} for operator in operators):
        return None
    if not operators:
        return "", command.lstrip()
    start = operators[-1].end()
    return command[:start] + " ", command[start:].lstrip()


def enable_socket_activation(command: str) -> tuple[str, bool]:
    """Return the command adapted for socket activation, and whether the server supports it."""
    _, last = split_last_command(command) or ("", "")
    option = SOCKET_ACTIVATION_OPTIONS.get(last.partition(" ")[0])
    if option is None or "{port}" not in last:
        return command, False
    return command + option, True


def configure_server_port(
    start: StartCommand, port: Port | None
) -> tuple[StartCommand, Port | None]:
    """Insert the configured port into the final command of a start command, if it takes one."""
    prefix, command = split_last_command(start.command) or ("", start.command)
    server_start, port = insert_port(replace(start, command=command), port)
    return replace(server_start, command=prefix + server_start.command), port


def insert_port(start: StartCommand, port: Port | None) -> tuple[StartCommand, Port | None]:
    """Insert the {port} placeholder into a single command, and return the command and its port.

    `port` is the port that was found in the source code, if any. `Port.place` names the file or
    line from which a port number was taken.
    """
    command = start.command
    if match := LITERAL_PORT.search(command) or TRAILING_PORT.search(command):
        command = command[: match.start("port")] + "{port}" + command[match.end("port") :]
        return replace(start, command=command), Port(number=int(match["port"]), place=start.file)
    name = next(
        (name for name in SERVERS if re.match(rf"{re.escape(name)}(?:\s|$)", command)), None
    )
    if name is None and not FLASK_RUN.match(command):
        return start, port
    server = SERVERS[name] if name else FLASK_SERVER
    words = {word.partition("=")[0] for word in command.split()}
    missing_options = [
        text for spellings, text in server.options.items() if words.isdisjoint(spellings.split())
    ]
    command_sets_port = "PORT" in command or "{port}" in " ".join(missing_options)
    if port is None:
        port = Port(number=server.default_port)
    elif command_sets_port:
        # The command overrides however the source code sets its port. Keep the number as the
        # default, but drop the code's variable, option or hard-coded flag.
        port = Port(number=port.number, place=port.place)
    return replace(start, command=" ".join([command, *missing_options])), port
