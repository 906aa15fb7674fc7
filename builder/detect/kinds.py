"""Determine which kind of application a directory contains.

A kind is a language or build system, such as python or cmake. A kind that provides a server takes
precedence over a kind that only builds files. If there are two servers, the error names both so
that the user can choose.

This module performs no I/O.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from pathlib import PurePosixPath
from typing import Final

from builder.detect import workspace
from builder.detect.application import Application, Detected, Finding
from builder.detect.docker_and_procfile import declared
from builder.detect.file_names import SOURCE_SUFFIXES, find_misnamed_files
from builder.detect.languages import deno, go, java, native, node, php, python, ruby, rust, static
from builder.detect.monorepo import related_members
from builder.detect.port import detect_port
from builder.detect.runtime_version import build_runtime_dependency
from builder.detect.servers import FILE_SERVER
from steadlib.errors import PlanError, SteadError, UsageError
from steadlib.listing import summarize_names


def detect_procfile_application(application: Application) -> Detected | None:
    """Detect an application in any language from its Procfile, or return None."""
    if not declared.select_process(application):
        return None
    start = declared.find_start(application, declared.detect_language(application))
    if start is None or (FILE_SERVER.match(start.command) and static.detect(application)):
        return None
    suffixes = tuple(
        sorted(
            {PurePosixPath(path).suffix for path, _ in application.iter_sources(*SOURCE_SUFFIXES)}
        )
    )
    no_build_finding = Finding(
        what="has no build step: files are copied unchanged", guessed=True, key="[steps] build"
    )
    return Detected(
        kind="application with a custom start command",
        file="Procfile",
        runtime=build_runtime_dependency(declared.detect_language(application), (application,)),
        install=('cp -R . "$out/app"',),
        start=start,
        pre_start_command=declared.find_release_command(application),
        port=detect_port(application, *suffixes),
        source_suffixes=suffixes,
        findings=(no_build_finding,),
    )


Detector = Callable[[Application], Detected | None]
SERVER_DETECTORS: Final[dict[str, Detector]] = {
    "ruby": ruby.detect,
    "php": php.detect,
    "python": python.detect,
    "go": go.detect,
    "rust": rust.detect,
    "java": java.detect,
    "deno": deno.detect,
    "node": node.detect,
}
# These detectors are tried in order, and the first match wins.
FALLBACK_DETECTORS: Final[dict[str, Detector]] = {
    "cmake": native.detect_cmake, "autotools": native.detect_autotools, "make": native.detect_make,
    "command": detect_procfile_application, "static": static.detect,
}  # fmt: skip
KINDS: Final = (*SERVER_DETECTORS, *FALLBACK_DETECTORS)
PROJECT_FILES_BY_LANGUAGE: Final = {
    "Python": (
        "pyproject.toml",
        "requirements.txt",
        "setup.py",
        "Pipfile",
        "uv.lock",
        "poetry.lock",
        "pylock.toml",
    ),
    "Node": ("package.json", "package-lock.json"),
    "Go": ("go.mod",),
    "Rust": ("Cargo.toml",),
    "Java": ("pom.xml", "build.gradle", "build.gradle.kts"),
    "Ruby": ("Gemfile",),
    "PHP": ("composer.json",),
}
# Matches hidden files and documentation, such as README, LICENSE or notes.md.
DOCUMENTATION_NAME: Final = re.compile(
    r"\..*|(?i:readme|licen[cs]e|copying|notice|authors|changelog|contributing).*|.*\.(?:md|txt|rst|adoc)"
)
UNSUPPORTED_LANGUAGES: Final = {  # The project files of unsupported languages.
    "Elixir": "mix.exs",
    ".NET": r".+\.(?:slnx?|csproj|fsproj|vbproj)",
    "Scala": "build.sbt",
    "Dart": "pubspec.yaml",
    "Swift": "Package.swift",
    "Crystal": "shard.yml",
    "Gleam": "gleam.toml",
    "Zig": "build.zig",
    "Haskell": r"stack.yaml|.+\.cabal",
    "Clojure": r"project\.clj|deps\.edn",
    "Erlang": "rebar.config",
}
PROCFILE_ADVICE: Final = (
    "add a Procfile with the start command (web: COMMAND), or create an example plan: "
    "stead plan init NAME"
)
LISTED_FILES_MAX: Final = 4  # The maximum number of file names in one message.
# These files aren't sufficient on their own to identify a project.
LOCKS: Final = frozenset({"uv.lock", "poetry.lock", "pylock.toml", "package-lock.json", "Pipfile"})
MANIFESTS: Final = {
    name: language
    for language, names in PROJECT_FILES_BY_LANGUAGE.items()
    for name in names
    if name not in LOCKS
}


def detect(application: Application, kind: str | None = None) -> Detected | None:
    """Detect the application in a directory, or return None if nothing is recognized.

    Raise PlanError if the contents are recognized but aren't exactly one runnable application.
    """
    detected = (
        detect_single_application(application) if kind is None else detect_kind(application, kind)
    )
    reject_misnamed_files(application, detected)
    if detected is None:
        reject_library_or_nested_apps(application)
    return detected


def detect_kind(application: Application, kind: str) -> Detected:
    """Detect an application of the given kind, or raise PlanError if there is none."""
    if kind not in KINDS:
        raise UsageError(f"kind {kind!r}", f"is not one of {', '.join(KINDS)}")
    detected = (SERVER_DETECTORS | FALLBACK_DETECTORS)[kind](application)
    language = declared.detect_language(application) if application.process else ""
    if detected is None or (kind in SERVER_DETECTORS and language not in {"", kind}):
        raise PlanError(
            application.name, f"contains no runnable {kind} application", next="stead plan init"
        )
    return detected


def reject_workspace_root(application: Application) -> None:
    """Raise PlanError if the directory is a workspace root whose applications are in members."""
    servers: list[str] = []
    front_ends: list[str] = []
    for kind in workspace.KINDS:
        if not workspace.is_bare_root(application, kind):
            continue
        for directory in workspace.list_members(application, kind):
            member = workspace.extract_member(application, directory)
            if workspace.is_bare_root(member, kind):
                continue
            try:
                if (detected := detect_single_application(member)) and detected.start:
                    (servers if detected.source_suffixes else front_ends).append(directory)
            except SteadError:  # The user will see the error in that directory.
                servers.append(directory)
    for directory in front_ends:
        related_members.reject_joined(application, directory)
        servers = servers or related_members.list_servers(application)
    if runnable := list(dict.fromkeys(servers + front_ends)):
        description = (
            f"several applications: {', '.join(runnable)}"
            if len(runnable) > 1
            else f"an application in {runnable[0]}"
        )
        raise PlanError(
            application.name,
            f"is a workspace with {description}",
            next=f"cd {shlex.quote(runnable[0])} && stead plan init",
        )


def detect_single_application(application: Application) -> Detected | None:
    """Detect the directory's single application.

    Prefer the kind that the declared start command belongs to. Otherwise, use the only kind in
    SERVER_DETECTORS that matches. If none matches, try FALLBACK_DETECTORS, such as make.
    """
    declared_kind = declared.detect_language(application)
    if (
        declared_kind in SERVER_DETECTORS
        and (detected := SERVER_DETECTORS[declared_kind](application)) is not None
    ):
        return detected
    if application.process and declared_kind:
        return detect_procfile_application(application)
    servers = {
        name: candidate
        for name, detector in SERVER_DETECTORS.items()
        if (candidate := detector(application)) is not None
    }
    if len(servers) > 1:
        # A static bundle has no source suffixes. Next to a real server, it is assumed to be that
        # server's front end and not a second application.
        with_source = {name: server for name, server in servers.items() if server.source_suffixes}
        servers = with_source or servers
    if len(servers) > 1 and "node" in servers and not node.has_own_start(application):
        del servers["node"]  # Its package.json only lists tools.
    if len(servers) > 1:  # A top-level program takes precedence over programs in subdirectories.
        top_level = {name: server for name, server in servers.items() if "/" not in server.file}
        servers = top_level or servers
    if len(servers) > 1:
        description = " and ".join(
            f"a {candidate.kind} ({candidate.file})" for candidate in servers.values()
        )
        raise PlanError(
            application.name,
            f"contains {description}",
            next=f"choose one: stead plan init --kind {next(iter(servers))}",
        )
    if servers:
        return next(iter(servers.values()))
    reject_workspace_root(application)
    for detector in FALLBACK_DETECTORS.values():
        if detected := detector(application):
            return detected
    return None


def reject_misnamed_files(application: Application, detected: Detected | None) -> None:
    """Raise PlanError if an essential file is misnamed, so that its tool wouldn't find it."""
    for name, correct_name in find_misnamed_files(application.files).items():
        language = detected.kind.partition(" ")[0] if detected else ""
        is_needed = not detected or correct_name in PROJECT_FILES_BY_LANGUAGE.get(language, ())
        if is_needed and correct_name not in ("Procfile", "Dockerfile"):
            raise PlanError(
                name,
                f"is ignored because it must be named {correct_name}",
                next=f"mv {shlex.quote(name)} {correct_name}",
            )


def find_unsupported_language(application: Application) -> tuple[str, str] | None:
    """Return (file, language) for a top-level project file of an unsupported language."""
    top_level = [path for path in application.files if "/" not in path]
    matches = (
        (path, language)
        for language, pattern in UNSUPPORTED_LANGUAGES.items()
        for path in top_level
        if re.fullmatch(pattern, path)
    )
    return next(matches, None)


def reject_unrecognized(application: Application) -> None:
    """Raise PlanError if an unrecognized directory contains more than documentation."""
    if unsupported := find_unsupported_language(application):
        file, language = unsupported
        raise PlanError(
            file, f"cannot generate a plan for {language} projects", next=PROCFILE_ADVICE
        )
    paths = [
        path
        for path in application.files
        if not any(map(DOCUMENTATION_NAME.fullmatch, PurePosixPath(path).parts))
    ]
    if paths:
        listing = summarize_names(paths, limit=LISTED_FILES_MAX)
        raise PlanError(
            application.name,
            f"contains no supported application (found {listing})",
            next=PROCFILE_ADVICE,
        )


def reject_library_or_nested_apps(application: Application) -> None:
    """Raise PlanError if the project is a library or its applications are in subdirectories."""
    if find_unsupported_language(application):
        return
    if file := application.find_first(*MANIFESTS):
        raise PlanError(
            file,
            f"no service was detected in this {MANIFESTS[file]} project",
            next=(
                "if the project has a service, add a Procfile with its start command (web: "
                "COMMAND); to create an example plan: stead plan init NAME"
            ),
        )
    directories = sorted(
        {
            str(PurePosixPath(path).parent)
            for name in MANIFESTS
            for path in application.find_by_name(name)
            if path.count("/") <= 2
        }
    )
    if directories:
        raise PlanError(
            application.name,
            f"has no application at the top level; found applications in {', '.join(directories)}",
            next=f"cd {directories[0]} && stead plan init",
        )
