"""Detect Deno applications.

Dependencies are bundled in the package, so the program starts without network access. The start
command comes from a `start` or `serve` task. A deno.json file alone isn't enough, because Node
packages also have one in order to be published for Deno.
"""

from __future__ import annotations

import re
from typing import Any, Final

from msgspec.structs import replace

from builder.detect.application import Application, Detected, Port, StartCommand
from builder.detect.development import strip_development_tools
from builder.detect.docker_and_procfile import declared
from builder.detect.port import detect_port
from hart.config import commented_json

CONFIG_FILES: Final = ("deno.json", "deno.jsonc")
SUFFIXES: Final = (".ts", ".tsx", ".js", ".mjs")
TASKS: Final = ("start", "serve", "prod", "production")
ENTRY_POINTS: Final = (
    "main.ts",
    "server.ts",
    "index.ts",
    "app.ts",
    "mod.ts",
    "src/main.ts",
    "src/server.ts",
    "main.tsx",
    "main.js",
    "server.js",
)
SERVER_CODE: Final = re.compile(
    r"\bDeno\.(?:serve|listen)|\bserve\(|\.listen\(|export default \{[^}]*\bfetch\b"
)
# Matches `export default { fetch(...) }`, which `deno serve` runs.
FETCH_HANDLER: Final = re.compile(r"export default \{[^}]*\bfetch\b")
# Matches `deno run` or `deno serve` if it doesn't have --cached-only yet.
DENO_RUN: Final = re.compile(r"\bdeno (?:run|serve)\b(?! --cached-only)")
DEFAULT_PORT: Final = 8000
INSTALL: Final = (
    'cp -R . "$out/app"',
    'mkdir -p "$out/bin" && cp -L "$(command -v deno)" "$out/bin/deno"',
    '[ ! -e "$DENO_DIR" ] || cp -RL "$DENO_DIR" "$out/packages"',
)


def detect(application: Application) -> Detected | None:
    """Detect a Deno application, or return None if there is no program for Deno to run."""
    file = application.find_first(*CONFIG_FILES, "deno.lock")
    settings = read_deno_config(application)
    if file is None:
        return None
    start = declared.find_start(application, "deno") or infer_start(application, settings)
    if start is None:
        return None
    lock = application.find_first("deno.lock")
    tasks = settings.get("tasks") or {}
    port = detect_port(application, *SUFFIXES)
    return Detected(
        kind="Deno application",
        file=file,
        version=str(settings.get("version") or ""),
        lock_file=lock,
        lock_command="" if lock else "deno install --lock",
        build=("deno task build",) if "build" in tasks else (),
        install=INSTALL,
        bin_dirs=("bin",),
        environment={"DENO_DIR": "$prefix/packages", "DENO_NO_UPDATE_CHECK": "1"},
        start=replace(start, command=DENO_RUN.sub(r"\g<0> --cached-only", start.command)),
        pre_start_command=declared.find_release_command(application),
        port=port or Port(number=DEFAULT_PORT),
        source_suffixes=SUFFIXES,
        tool_caches=() if lock else ("deno",),
    )


def read_deno_config(application: Application) -> dict[str, Any]:
    """Return the parsed Deno configuration file, or an empty dict if there is none."""
    file = next((name for name in CONFIG_FILES if application.text(name).strip()), None)
    config = commented_json.loads(application.text(file), thing=file) if file else {}
    return config if isinstance(config, dict) else {}


def infer_start(application: Application, settings: dict[str, Any]) -> StartCommand | None:
    """Return the start command from a task or, failing that, for the server module."""
    tasks = settings.get("tasks") or {}
    for name in TASKS:
        task = tasks.get(name)
        # A task is either a command or a table with a `command` key.
        command = str(task.get("command")) if isinstance(task, dict) else str(task or "")
        if DENO_RUN.search(command):
            return strip_development_tools(
                StartCommand(command=command, file=application.find_first(*CONFIG_FILES) or ""),
                application,
            )
    if application.has("package.json"):
        return None
    guesses = []
    for path in filter(application.has, ENTRY_POINTS):
        if SERVER_CODE.search(text := application.text(path)):
            run = (
                "deno serve --host {host} --port {port}"
                if FETCH_HANDLER.search(text)
                else "deno run"
            )
            guesses.append(StartCommand(command=f"{run} -A {path}", note=path))
    return application.select_guess(guesses)
