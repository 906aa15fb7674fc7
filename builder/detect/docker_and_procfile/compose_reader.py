"""Gather an application's Compose and env files, and have Compose read them."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path

from msgspec.structs import replace

from builder.detect.application import Application
from builder.detect.compose_file import ComposeFile
from builder.detect.compose_selection import (
    OVERRIDE_FILE,
    Selection,
    find_default,
    list_rivals,
)
from builder.detect.docker_and_procfile.compose_env_file import read_values
from builder.detect.docker_and_procfile.compose_model import convert_model
from builder.detect.docker_and_procfile.compose_outline import Source, list_sources, locate
from builder.detect.docker_and_procfile.compose_program import read_model
from builder.detect.docker_and_procfile.compose_stand_ins import insert_stand_ins
from builder.detect.docker_and_procfile.compose_variables import EnvFiles
from builder.detect.file_names import COMPOSE_FILE_NAME, is_for_production
from builder.detect.reader import read_declaration
from builder.detect.unread import Unread
from builder.plan.source import RELATIVE
from builder.source.scheme import FetchContext
from steadlib.errors import PlanError, SteadError


class ComposeReader:
    """A reader of one application's Compose files.

    `selection` is the choice of the user or of the `recorded` plan, and may be empty. Only a reader
    with `reads_env_files` takes values and samples from the .env files in `app_dir`.
    """

    def __init__(
        self,
        application: Application,
        app_dir: Path,
        context: FetchContext,
        recorded: Selection,
        *,
        reads_env_files: bool,
    ) -> None:
        self._application, self._app_dir, self._context = application, app_dir, context
        self._reads_env_files = reads_env_files
        self._files: dict[tuple[str, ...], ComposeFile] = {}
        for path in recorded.paths:
            if not application.has(path):
                raise PlanError(
                    path,
                    "is one of the plan's Compose files, but the application no longer has it",
                    next="correct the line `# COMPOSE_FILE=` in plan.toml, or delete that line",
                )
        self._is_from_env_file = not (recorded.paths or context.environ.get("COMPOSE_FILE"))
        self.selection = recorded if recorded.paths else self._read_selection()

    def _read_selection(self) -> Selection:
        variables = read_values(self._read_file(".env") or "")
        selection = Selection.from_variables({**variables, **self._context.environ})
        paths = (os.path.relpath(self._app_dir / path, self._app_dir) for path in selection.paths)
        return replace(selection, paths=tuple(paths))

    def read_selected(self) -> ComposeFile:
        """Read the selected files. The list in a .env file may be meant for development."""
        paths = self.selection.paths
        names = [path for path in paths if not is_for_production(path)]
        doubt = ""
        if names and self._is_from_env_file:
            doubt = f"COMPOSE_FILE in .env selects {', '.join(names)}"
        return replace(self.read(*paths), doubt=doubt)

    def read(self, *paths: str) -> ComposeFile:
        """Merge the files. If they are invalid, the result has the reason and no services."""
        if paths not in self._files:
            self._files[paths] = self._merge(Selection(paths, self.selection.profiles))
        return self._files[paths]

    def _merge(self, selection: Selection) -> ComposeFile:
        try:
            sources = list_sources(selection.paths, self._read_source)
            model = read_model(_collect_texts(sources), selection.paths, self._context)
            file = convert_model(model, selection, sources, EnvFiles(self._application.texts, {}))
            if not self._reads_env_files:
                return file
            # The path of an env file can depend on a variable, so this takes two rounds.
            paths = {locate(posixpath.dirname(selection.paths[0]), ".env")}
            paths.update(path for source in sources for path in source.variable_files)
            file = convert_model(model, selection, sources, self._read_env_files(paths))
            paths.update(path for service in file.services.values() for path in service.env_files)
            return convert_model(model, selection, sources, self._read_env_files(paths))
        except ValueError as error:
            return ComposeFile({}, (Unread("all services", str(error)),), selection)

    def _read_source(self, path: str) -> str | None:
        if cause := self._application.unreadable_hints.get(path):
            raise ValueError(f"{path} {cause}")
        if not self._application.has(path):
            return None
        return self._application.texts.get(path) or self._read_file(path)

    def _read_file(self, path: str) -> str | None:
        with suppress(SteadError):  # A missing file becomes a question.
            return read_declaration(self._app_dir, path, as_hint=True)
        return None

    def _read_env_files(self, paths: Iterable[str]) -> EnvFiles:
        public, private = dict(self._application.texts), {}
        has_git = (self._app_dir / ".git").exists()
        for path in filter(RELATIVE.fullmatch, paths):
            if (text := self._read_file(path)) is None:
                continue
            if has_git and self._application.has(path):
                public[path] = text
            else:
                private[path] = text
        return EnvFiles(public, private)


def _collect_texts(sources: Sequence[Source]) -> dict[str, str]:
    """Return the files that Compose gets. An included project's env files only have to exist."""
    env_files = (path for source in sources for path in source.variable_files)
    texts = dict.fromkeys(filter(RELATIVE.fullmatch, env_files), "")
    return texts | {source.path: insert_stand_ins(source.text) for source in sources}


def add_doubt(
    file: ComposeFile, candidates: Iterable[str], application: Application
) -> ComposeFile:
    """Note the other files that the user may have meant, if Stead has chosen `file` itself."""
    overrides = filter(OVERRIDE_FILE.fullmatch, application.files)
    if rivals := list_rivals(file.path, file.sources, (*candidates, *overrides)):
        return replace(file, doubt=f"the application also has {', '.join(rivals)}", rivals=rivals)
    return file


def add_compose_files(
    application: Application, app_dir: Path, context: FetchContext, recorded: Selection
) -> Application:
    """Return the application with the Compose files that a native plan takes hints from.

    The .env files provide nothing, because a build regenerates the plan where they may be absent.
    """
    reader = ComposeReader(application, app_dir, context, recorded, reads_env_files=False)
    paths = list(filter(COMPOSE_FILE_NAME.fullmatch, application.files))
    compose = ComposeFile({}, ())
    if reader.selection.paths:
        compose = reader.read_selected()
    elif default := find_default("", application.files):
        compose = add_doubt(reader.read(default), filter(is_for_production, paths), application)
    others = [reader.read(path) for path in paths if path not in compose.selection.paths]
    return replace(application, compose=compose, other_compose_files=tuple(others))
