"""Recognize the files that declare an application's dependencies, commands and settings."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from builder.plan.private_names import is_example
from steadlib.spelling import find_intended_name

KNOWN_FILE_NAMES: Final = (
    "Procfile", "Dockerfile", "package.json", "package-lock.json", "pyproject.toml",
    "requirements.txt", "Pipfile", "uv.lock", "poetry.lock", "pylock.toml", "go.mod", "go.work",
    "pnpm-workspace.yaml", "Cargo.toml", "pom.xml", "build.gradle", "build.gradle.kts", "Gemfile",
    "composer.json", "Makefile", "GNUmakefile", "makefile", "CMakeLists.txt", "configure.ac",
    "Makefile.am",
)  # fmt: skip
# Lock files that are read only by their package managers.
LOCKS: Final = frozenset({"package-lock.json", "poetry.lock"})
SOURCE_SUFFIXES: Final = frozenset({
    ".py", ".js", ".mjs", ".cjs", ".ts", ".mts", ".tsx", ".go", ".rs", ".java", ".kt", ".kts",
    ".rb", ".ru", ".php", ".c", ".cc", ".cpp", ".cxx", ".h", ".hpp", ".sh",
})  # fmt: skip
# Matches the essential files that KNOWN_FILE_NAMES doesn't list, such as requirements/prod.txt
# or resources/application.yml.
OTHER_ESSENTIAL_FILE: Final = re.compile(
    r"(?:.*/)?(?:requirements(?:/|[\w.-]*)[\w.-]*\.(?:txt|in)|pylock[\w.-]*\.toml|resources/application\.(?:properties|ya?ml))"
    r"|deno\.jsonc?"
)
COMPOSE_FILE_NAME: Final = re.compile(r"(?:docker-)?compose[\w.-]*\.ya?ml")
HINT_FILE: Final = re.compile(
    r"(?:.*/)?(?:(?i:(?:[\w.-]+\.)?(?:docker|container)file(?:[.-][\w.-]+)?)"
    rf"|{COMPOSE_FILE_NAME.pattern}|[\w.-]*uwsgi[\w.-]*\.ini)|\.gitignore|app\.json|runtime\.txt"
    r"|\.(?:nvmrc|node-version|python-version|java-version|php-version|tool-versions)"
)
LATIN1_FILE: Final = re.compile(
    r"(?:.*/)?(?:[Mm]akefile(?:\.am)?|GNUmakefile|CMakeLists\.txt|configure\.ac|build\.gradle(?:\.kts)?|Gemfile|.*\.properties)"
)
NON_PRODUCTION_WORDS: Final = frozenset({
    "benchmark", "benchmarks", "ci", "debug", "dev", "devcontainer", "develop", "development",
    "doc", "docs", "e2e", "fixtures", "github", "gitpod", "goreleaser", "lint", "modules",
    "override", "template", "test", "testdata", "testing", "tests", "vendor", "windows",
})  # fmt: skip
PRODUCTION_WORDS: Final = frozenset({"prod", "production"})


def split_words(path: str) -> set[str]:
    return set(re.findall(r"[a-z0-9]+", path.lower()))


def is_for_production(path: str) -> bool:
    return NON_PRODUCTION_WORDS.isdisjoint(split_words(path))


def is_essential(path: str) -> bool:
    """Return whether a file is essential, meaning that a plan that ignored it would be wrong."""
    name = path.rpartition("/")[2]
    return (name in KNOWN_FILE_NAMES and name not in LOCKS) or OTHER_ESSENTIAL_FILE.fullmatch(
        path
    ) is not None


def is_hint(path: str) -> bool:
    """Return whether a file has settings that a native package can be built without."""
    return HINT_FILE.fullmatch(path) is not None or is_example(path.rpartition("/")[2])


def allows_latin1(path: str) -> bool:
    """Return whether the file's own tool accepts Latin-1 in comments and strings.

    This applies to build files written in a programming language and to Java properties files.
    """
    return LATIN1_FILE.fullmatch(path) is not None


def find_misnamed_files(files: Iterable[str]) -> dict[str, str]:
    """Map the misnamed top-level files, which no tool would find, to their correct names."""
    top_level = [path for path in files if "/" not in path]
    corrections = {
        name: suggestion
        for name in top_level
        if (suggestion := find_intended_name(name, KNOWN_FILE_NAMES)) is not None
    }
    return {
        name: suggestion for name, suggestion in corrections.items() if suggestion not in top_level
    }
