"""List the files that Compose needs for a model, and the order of their declarations.

Compose gets copies of these files, and sorts the keys of its result. This module merges nothing.
"""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import yaml
from msgspec import Struct

from builder.detect.docker_and_procfile.yaml_text import load_documents

SOURCES_MAX: Final = 200  # Only a circular `include` comes near this number of files.


class Source(Struct, frozen=True):
    """A file that contributes to a model.

    `variable_files` are the .env files of the included projects that it belongs to, starting with
    the one that takes precedence. `services` holds the `services` table of each YAML document.
    """

    path: str
    text: str
    variable_files: tuple[str, ...]
    services: tuple[dict[str, Any], ...]
    is_extended: bool = False  # It only provides definitions for `extends`.


class _Reference(Struct, frozen=True):
    path: str
    directory: str  # The paths in the file are relative to this directory.
    variable_files: tuple[str, ...] = ()
    is_extended: bool = False


def list_sources(paths: Sequence[str], read: Callable[[str], str | None]) -> list[Source]:
    """Return the files, each after those that it refers to.

    `read` returns a file of the application, or None. Raise ValueError for any other file.
    """
    sources: list[Source] = []
    visited: set[_Reference] = set()

    def visit(reference: _Reference) -> None:
        if reference in visited or len(visited) > SOURCES_MAX:
            return  # Compose reports a cycle.
        visited.add(reference)
        text = read(reference.path)
        if text is None:
            raise ValueError(
                f"{reference.path} is missing, remote, ignored or outside the application"
            )
        documents = _parse_documents(text)
        for document in documents:
            for other in _iter_references(document, reference):
                visit(other)
        tables = tuple(_get_table(document, "services") for document in documents)
        sources.append(
            Source(reference.path, text, reference.variable_files, tables, reference.is_extended)
        )

    for path in paths:
        visit(_Reference(path, posixpath.dirname(paths[0])))
    return sources


def locate(directory: str, path: str) -> str:
    return posixpath.normpath(posixpath.join(directory, path))


def _parse_documents(text: str) -> list[dict[str, Any]]:
    try:
        documents = load_documents(
            text.replace("\t", " ")
        )  # PyYAML allows fewer tabs than Compose.
    except yaml.YAMLError, RecursionError:
        return []  # Compose reports the error.
    return [document for document in documents if isinstance(document, dict)]


def _get_table(table: object, key: str) -> dict[str, Any]:
    value = table.get(key) if isinstance(table, dict) else None
    return value if isinstance(value, dict) else {}


def _list_texts(value: object) -> list[str]:
    entries = value if isinstance(value, list) else [value]
    return [entry for entry in entries if isinstance(entry, str)]


def _iter_references(document: dict[str, Any], parent: _Reference) -> Iterator[_Reference]:
    includes = document.get("include")
    for entry in includes if isinstance(includes, list) and not parent.is_extended else ():
        table = entry if isinstance(entry, dict) else {"path": entry}
        paths = [locate(parent.directory, path) for path in _list_texts(table.get("path"))]
        for path in paths:
            directory = posixpath.dirname(paths[0])
            for name in _list_texts(table.get("project_directory")):
                directory = locate(parent.directory, name)
            files = [locate(parent.directory, name) for name in _list_texts(table.get("env_file"))]
            files = files[::-1] or [locate(directory, ".env")]
            for file in files:
                if file != "/dev/null" and file.startswith(("/", "../")):
                    raise ValueError(f"{file} is outside the application")
            variable_files = tuple(dict.fromkeys([*parent.variable_files, *files]))
            yield _Reference(path, directory, variable_files)
    for service in _get_table(document, "services").values():
        for name in _list_texts(_get_table(service, "extends").get("file")):
            path = locate(parent.directory, name)
            yield _Reference(path, posixpath.dirname(path), is_extended=True)


def restore_order(value: Any, declarations: Sequence[object]) -> Any:
    """Return a part of the model with its keys in the order of the files. Inherited ones lead."""
    if not isinstance(value, dict):
        return value
    declared = [
        entry.partition("=")[0]
        for declaration in declarations
        if isinstance(declaration, dict | list)
        for entry in declaration
        if isinstance(entry, str)
    ]
    keys = [*(key for key in value if key not in declared), *filter(value.__contains__, declared)]
    tables = [table for table in declarations if isinstance(table, dict)]
    return {key: restore_order(value[key], [table.get(key) for table in tables]) for key in keys}
