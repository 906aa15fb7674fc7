"""Run `docker compose config`, which validates Compose files and merges them into one model.

Compose runs in a temporary directory that contains only the given texts, and gets none of the
user's variables. It leaves references to variables in the model, so that a plan can tell a declared
value from one that the user must supply. It can reach neither a daemon nor a remote file.
"""

from __future__ import annotations

import json
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from builder.conda.tools import PinnedProgram, provide_program
from builder.source.scheme import FetchContext
from steadlib.errors import SteadError, UnavailableError
from steadlib.files import translate_os_errors
from steadlib.linux.program import run_program

PINNED: Final = PinnedProgram(
    name="docker-compose",
    version="5.5.1",
    files={
        "linux-64": (
            "docker-compose-5.5.1-hfc2019e_0.conda",
            "3e0d851dd1a79de75ae7b07d4821179dac2724d870a76b207a6832670bec1bc0",
        )
    },
)
# The `docker` command looks for its plugins here, after the user's own directory.
PLUGIN_DIRS: Final = (
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
)
CONFIG_COMMAND: Final = (
    "config",
    "--format=json",
    "--no-consistency",
    "--no-interpolate",
    "--no-normalize",
    "--no-path-resolution",
)
TIMEOUT_S: Final = 60.0  # A run takes a tenth of a second, but macOS first scans a new program.
REASON_MAX: Final = 400  # If Compose crashes, it prints a long stack trace.
# Some builds have no version number, so a program must show that it can read this file.
PROBE: Final = """
services:
  a:
    env_file: [{path: a, format: raw}]
    profiles: [a]
    ports: ["${A}:1"]
    volumes: ["${A:-./a}:/a"]
    user: a
---
services: {a: {user: !reset null}}
"""


class RejectedError(ValueError):
    """Compose's reason for refusing the files."""


def read_model(
    texts: Mapping[str, str], paths: Sequence[str], context: FetchContext
) -> dict[str, Any]:
    """Return the merged model of `paths`. `texts` also holds the files that they refer to.

    Raise RejectedError if the files are invalid.
    """
    output = _run_config(find_program(context), tuple(texts.items()), tuple(paths))
    return dict(json.loads(output))


def find_program(context: FetchContext) -> Path:
    """Return the user's Compose if it is recent enough, and otherwise the pinned one."""
    for program in filter(_is_capable, list_installed(context.environ)):
        return program
    try:
        return provide_program(PINNED, context)
    except SteadError as error:
        raise UnavailableError(
            "Docker Compose, which reads the application's Compose files",
            f"is missing or too old, and cannot be downloaded: {error.thing} {error.cause}",
            next=f"install Docker Compose 5 or later; or {error.next or 'try again'}",
        ) from error


def list_installed(environ: Mapping[str, str]) -> list[Path]:
    """Return the user's programs. A plugin runs without `docker`, which needs the user's HOME."""
    user_dir = environ.get("DOCKER_CONFIG") or f"{environ.get('HOME', '')}/.docker"
    search_paths = (environ.get("PATH", ""), f"{user_dir}/cli-plugins", *PLUGIN_DIRS)
    programs = (shutil.which(PINNED.name, path=path) for path in search_paths)
    return [Path(program).absolute() for program in programs if program]


@lru_cache(maxsize=8)
def _is_capable(program: Path) -> bool:
    try:
        output = _run_config(program, (("compose.yaml", PROBE),), ("compose.yaml",))
        service = json.loads(output)["services"]["a"]
        return service["volumes"][0]["source"] == "${A:-./a}" and "user" not in service
    except UnavailableError, ValueError, LookupError, TypeError:
        return False


@lru_cache(maxsize=32)  # One command may generate a plan several times.
def _run_config(program: Path, texts: tuple[tuple[str, str], ...], paths: tuple[str, ...]) -> str:
    with (
        translate_os_errors(Path(tempfile.gettempdir())),
        tempfile.TemporaryDirectory(prefix="stead-compose-") as name,
    ):
        work_dir = Path(name).resolve()
        app_dir = work_dir / "application"
        for path, text in texts:
            (app_dir / path).parent.mkdir(parents=True, exist_ok=True)
            (app_dir / path).write_text(text, "utf-8")
        result = run_program(
            [program, "--project-name=app", *(f"--file={path}" for path in paths), *CONFIG_COMMAND],
            cwd=app_dir,
            environ={
                "COMPOSE_EXPERIMENTAL_GIT_REMOTE": "false",
                "COMPOSE_EXPERIMENTAL_OCI_REMOTE": "false",
                "DOCKER_CONFIG": str(work_dir),
                "DOCKER_HOST": f"unix://{work_dir}/none",
            },
            timeout_s=TIMEOUT_S,
        )
    if result.code is None or result.code < 0:
        raise UnavailableError(
            str(program),
            f"could not read {', '.join(paths)}: {result.reason}",
            next="check that `docker compose config` works in this directory",
        )
    if not result.ok:
        lines = result.error_output.decode("utf-8", "replace").splitlines()
        reason = " ".join(" ".join(line for line in lines if "level=warning" not in line).split())
        raise RejectedError(reason.replace(f"{app_dir}/", "")[:REASON_MAX] or result.reason)
    return result.text
