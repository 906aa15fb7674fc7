"""Find the project that contains the current directory, and save its stead.toml."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from msgspec import Struct

from stead.environments import FLEET_FILE
from stead.files import project_file
from stead.files.project_file import Project
from stead.hosts.login import Login
from stead.project_location import PROJECT_FILE, find_project_path
from steadlib.errors import InputError, NotFoundError, UsageError
from steadlib.files import read_text, write_atomic
from steadlib.limits import TOML_MAX


class ProjectDirectory(Struct, frozen=True, kw_only=True):
    """A project directory and its stead.toml, with command-line overrides applied.

    `text` is the updated content of the file, and `is_changed` is true if it differs from what is
    on disk. `changed_keys` lists the keys set on the command line. `previous_hosts` lists the hosts
    in the file on disk.
    """

    path: Path
    text: str
    project: Project
    is_changed: bool = False
    changed_keys: tuple[str, ...] = ()
    previous_hosts: tuple[Login, ...] = ()
    previous_text: str = ""

    def save(self) -> None:
        if self.is_changed:
            self._write(self.text)

    def revert(self) -> None:
        """Undo `save`. A file that the command has created stays."""
        if self.is_changed and self.previous_text:
            self._write(self.previous_text)

    def _write(self, text: str) -> None:
        file = (self.path / PROJECT_FILE).resolve()
        mode = file.stat().st_mode & 0o777 if file.exists() else 0o644
        write_atomic(file, text.encode(), mode=mode)


def find_project(
    environment: str, values: Mapping[str, object] | None = None, *, local_command: str = ""
) -> ProjectDirectory:
    """Read the nearest stead.toml.

    If there is none but `values` includes hosts, start a new project in the current directory.
    `local_command` is the command that the error message suggests to users who meant to manage
    local services.
    """
    cwd = Path.cwd()
    values = values or {}
    path = find_project_path(cwd)
    if path is None and "hosts" not in values:
        next_step = (
            "for a fleet, change to the directory of fleet.toml; for one application, run this in "
            "its directory: stead up --host USER@HOST --domain DOMAIN"
        )
        if (cwd / FLEET_FILE).exists():
            next_step = "this command is only for projects; for a fleet's commands: stead --help"
        if local_command:
            next_step += f"; for services on this machine: {local_command}"
        raise NotFoundError(
            PROJECT_FILE,
            "was not found in the current directory or any parent directory",
            next=next_step,
        )
    if path is None:
        old_text = ""
        text = project_file.render_new_file(project_file.derive_project_name(cwd.name))
    else:
        old_text = text = read_text(path / PROJECT_FILE, limit=TOML_MAX)
    text = project_file.with_values(text, environment, values)
    text = project_file.with_default_name(text, (path or cwd).name)
    project = project_file.parse(text, environment)
    if not project.hosts:
        raise UsageError(
            f"{project.environment} in {PROJECT_FILE}",
            "has no hosts",
            next=project.format_command("up") + " --host USER@HOST",
        )
    return ProjectDirectory(
        path=path or cwd,
        text=text,
        project=project,
        is_changed=text != old_text,
        changed_keys=tuple(values),
        previous_hosts=read_hosts(old_text, environment),
        previous_text=old_text,
    )


def read_hosts(text: str, environment: str) -> tuple[Login, ...]:
    """Return the hosts listed in a project file, or () if the file is not valid.

    An invalid file is tolerated because the current command may be creating or correcting it.
    """
    try:
        return project_file.parse(project_file.with_default_name(text, "app"), environment).hosts
    except InputError, NotFoundError:
        return ()
