"""Choose an application's Dockerfile and its build context."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Callable, Collection, Iterator
from typing import Final

from builder.detect.application import Application
from builder.detect.configuration.backing_services import DEPENDENCY_FILE, SOURCE_SUFFIXES
from builder.detect.docker_and_procfile.dockerfile import Stage, split_instructions
from builder.detect.file_names import PRODUCTION_WORDS, is_for_production, split_words
from steadlib.errors import PlanError

DOCKERFILE: Final = re.compile(
    r"(?i)(?:.*/)?(?:[^/]+\.)?(?:docker|container)file(?:[._-][^/]+)?"
    r"(?<!\.dockerignore)(?<!\.md)(?<!\.j2)(?<!\.py)(?<!\.[jt]s)(?<!\.go)(?<!\.svg)"
)
PACKAGING_WORDS: Final = PRODUCTION_WORDS | {
    "app", "build", "container", "containers", "contrib", "deploy", "deployment", "docker",
    "dockerfiles", "install", "package", "packaging", "scripts", "server", "src",
}  # fmt: skip
# Matches a command that reads the repository's history, also as a list of arguments.
GIT_QUERY: Final = re.compile(r"""\bgit["', \[]+(?:describe|rev-parse|rev-list|log|show)\b""")
BUILD_SCRIPT: Final = re.compile(
    r"(?:.*/)?(?:Makefile|package\.json|(?:build|setup|version)[^/]*|[^/]+\.config\.\w+)"
)


def list_dockerfiles(application: Application, built: Collection[str]) -> list[str]:
    """Return the Dockerfiles that may describe the application. Compose builds those in `built`."""
    usual_words = PACKAGING_WORDS | split_words(application.name)
    paths = list(filter(is_for_production, filter(DOCKERFILE.fullmatch, application.files)))
    return [
        path
        for path in paths
        if path in built or split_words(posixpath.dirname(path)) <= usual_words
    ] or [path for path in paths if _builds_top_directory(application, path)]


def _builds_top_directory(application: Application, path: str) -> bool:
    """Return whether a Dockerfile builds code, although its own directory contains none."""
    text, directory = application.texts.get(path, ""), f"{posixpath.dirname(path)}/"
    beside = [
        name.removeprefix(directory) for name in application.files if name.startswith(directory)
    ]
    if any(name.endswith((*SOURCE_SUFFIXES, ".html")) for name in beside):
        return False
    copied = set(list_copied_paths(text)).difference(beside)
    return any(map(DEPENDENCY_FILE.fullmatch, copied)) or ("." in copied and "--from=" in text)


def choose_dockerfile(candidates: Collection[str], built: Collection[str]) -> str:
    """Return the best candidate, or raise PlanError if there is a tie."""

    def rank(path: str) -> tuple[bool, ...]:
        name = posixpath.basename(path).lower()
        is_plain = name in ("dockerfile", "containerfile")
        is_production = not PRODUCTION_WORDS.isdisjoint(split_words(path))
        is_top = "/" not in path
        return (
            is_top and is_production,
            is_top and is_plain,
            is_production,
            path in built,
            is_plain or name == "default.dockerfile",
            name == "dockerfile",
        )

    best = max(map(rank, candidates))
    first, *others = (path for path in candidates if rank(path) == best)
    if others:
        raise PlanError(
            "the application",
            f"has several Dockerfiles: {', '.join([first, *others])}",
            next=f"run the command again with --image {first}, or with --native",
            choices=[first, *others],
        )
    return first


def list_copied_paths(text: str) -> Iterator[str]:
    """Yield the literal paths and the patterns that a Dockerfile copies from its context."""
    for _, keyword, rest in split_instructions(text):
        if keyword in ("COPY", "ADD") and "--from" not in rest and "<<" not in rest:
            is_list = rest.endswith("]")
            words = re.findall(r'"([^"]*)"', rest) if is_list else rest.split()
            for word in words[:-1]:
                if not word.startswith("--") and not re.search(r"""[$:"'\\]""", word):
                    yield posixpath.normpath(f"/{word.lstrip('/')}")[1:] or "."


def list_copy_targets(dockerfile: str, stage: Stage) -> list[str]:
    return [
        posixpath.normpath(posixpath.join(stage.workdir, rest.split()[-1].strip('"]')))
        for _, keyword, rest in split_instructions(dockerfile)
        if keyword in ("COPY", "ADD") and rest
    ]


def find_missing_paths(text: str, context: str, glob: Callable[[str], list[str]]) -> list[str]:
    """Return the copied paths that do not exist. A pattern needs only its directory."""
    paths = (re.sub(r"[^/]*[*?\[].*", "", path) for path in list_copied_paths(text))
    return [path for path in paths if not glob(posixpath.join(context, path))]


def choose_context(dockerfile: str, text: str, glob: Callable[[str], list[str]]) -> str:
    """Return the outermost directory that has the files which a Dockerfile copies."""
    parts = dockerfile.split("/")
    contexts = ["/".join(parts[:length]) or "." for length in range(len(parts))]
    return min(
        contexts,
        key=lambda context: sum(not glob(f"{context}/{path}") for path in list_copied_paths(text)),
    )


def needs_history(application: Application, text: str) -> bool:
    """Return whether the build seems to read .git, usually for a version number."""
    if re.search(r"(?m)^(?:\*\*)?/?\.git[/*]*\s*$", application.texts.get(".dockerignore", "")):
        return False
    scripts = (code for path, code in application.texts.items() if BUILD_SCRIPT.fullmatch(path))
    return bool(re.search(r"[ =/]\.git\b", text)) or any(map(GIT_QUERY.search, (text, *scripts)))
