"""The `stead fleet init` command, which writes the fleet file for a running project.

A *project* is a single application that `stead up` runs. The first `stead apply` of the file makes
it the owner of the project's services (see stead/plan/owner_change.py).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from hart.toml import dumps
from stead.cli.project.connecting import open_project
from stead.cli.project.fleet_writing import build_document
from stead.cli.project.options import env_option
from stead.environments import FLEET_FILE
from stead.files.project_directory import find_project
from steadlib.cli import declare
from steadlib.cli.console import show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError
from steadlib.files import write_atomic

FLAT_ARRAY: Final = re.compile(r"= \[\n((?: {4}\S.*,\n)+)\]")
HEADER: Final = "# docs/guides/project-to-fleet.md explains this file.\n\n"


@declare.command("fleet init", "Write the fleet file for the project in this directory")
@env_option
@json_option
def init(environment: str, *, as_json: bool) -> None:
    """Write fleet.toml, which continues the running project as a fleet.

    The command changes nothing on the hosts. `stead apply` then takes the application and its
    databases over, with their data, secrets and certificates, and replaces the project's backups.

    Example:  stead fleet init
    """
    checkout = find_project(environment)
    path = checkout.path / FLEET_FILE
    if path.exists():
        raise ConflictError(str(path), "already exists", next="move it away, or edit it")
    with open_project(checkout) as opened:
        write_file(path, build_document(opened), as_json=as_json)


def write_file(path: Path, document: Mapping[str, Any], *, as_json: bool) -> None:
    write_atomic(path, (HEADER + join_array_lines(dumps(document))).encode(), mode=0o644)
    message = f"wrote {path}; next: review and commit {FLEET_FILE}, and run stead apply"
    show_outcome({"file": str(path)}, message, as_json=as_json)


def join_array_lines(text: str) -> str:
    """Put each flat array on one line, as a person would write it."""

    def join(match: re.Match[str]) -> str:
        items = " ".join(line.strip() for line in match[1].splitlines())
        return f"= [{items.removesuffix(',')}]"

    return FLAT_ARRAY.sub(join, text)
