"""Find the combinations of Compose files that may describe the deployment of an image."""

from __future__ import annotations

import posixpath
import re
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application
from builder.detect.compose_file import ComposeFile
from builder.detect.compose_selection import find_default, is_default
from builder.detect.docker_and_procfile.compose_reader import ComposeReader, add_doubt
from builder.detect.file_names import PRODUCTION_WORDS, is_for_production, split_words
from builder.detect.image.composition import is_source
from builder.detect.image.dockerfiles import PACKAGING_WORDS, list_dockerfiles

COMPOSE_FILE: Final = re.compile(
    r"(?:.*/)?(?:docker-)?compose(?:[._-][\w.-]+)?\.ya?ml(?:\.(?:example|sample|dist))?"
    r"|production\.ya?ml"
)
# The reverse proxy provides TLS, so a Compose file without it fits better.
TLS_WORDS: Final = frozenset({"https", "letsencrypt", "ssl", "tls"})


def read_compose_files(application: Application, reader: ComposeReader) -> dict[str, ComposeFile]:
    """Return the user's selection, or else the candidates, starting with the most likely."""
    if reader.selection.paths:
        file = reader.read_selected()
        return {file.path: file}
    paths = _list_candidates(application)
    files = {path: _read_with_base(application, reader, path) for path in paths}
    # A file that another one includes is only a part, and may be invalid by itself.
    parts = {path for file in files.values() for path in file.sources if path != file.path}
    return {
        path: add_doubt(file, paths, application)
        for path, file in files.items()
        if not (file.unread and path in parts)
    }


def _list_candidates(application: Application) -> list[str]:
    usual_words = PACKAGING_WORDS | {"compose", "example", "examples"}
    for dockerfile in list_dockerfiles(application, ()):
        usual_words |= split_words(posixpath.dirname(dockerfile))
    paths = list(filter(is_for_production, filter(COMPOSE_FILE.fullmatch, application.files)))
    directory, *others = {posixpath.dirname(path) for path in paths} or {""}
    if not others and not re.search("/|local|demo|sample|staging", directory):
        usual_words |= split_words(directory)
    paths = [path for path in paths if split_words(posixpath.dirname(path)) <= usual_words]
    paths.sort(
        key=lambda path: (
            path.count("/"),
            not TLS_WORDS.isdisjoint(split_words(path)),
            PRODUCTION_WORDS.isdisjoint(split_words(path)) and ".deploy." not in path,
            not is_default(path),
            len(path),
        )
    )
    return paths


def _read_with_base(application: Application, reader: ComposeReader, path: str) -> ComposeFile:
    """Read a file by itself, or on top of the default file if it seems to override that."""
    file = reader.read(path)
    base_path = find_default(posixpath.dirname(path), application.files)
    base_path = base_path or find_default("", application.files)
    if is_default(path) or not base_path or base_path in file.sources:
        return file
    base = reader.read(base_path)
    if path in base.sources:
        return file
    is_incomplete = any(not (service.image or service.build) for service in file.services.values())
    mounts = (mount for service in base.services.values() for mount in service.volumes)
    is_development = any(is_source(application, base_path, mount) for mount in mounts)
    omits_services = file.services.keys() < base.services.keys() and not is_development
    if file.unread or is_incomplete:
        return reader.read(base_path, path)
    if omits_services:
        doubt = f"{path} may also be meant to replace {base_path}"
        return replace(reader.read(base_path, path), doubt=doubt)
    return file
