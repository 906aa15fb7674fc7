"""Find and parse an application's Dockerfile and example .env file."""

from __future__ import annotations

import re
from functools import lru_cache
from typing import Final

from builder.detect.application import Application, Finding
from builder.detect.docker_and_procfile.dockerfile import Dockerfile, parse_dockerfile
from builder.detect.docker_and_procfile.procfile import parse_procfile
from builder.plan.private_names import is_example
from hart.config import dotenv

# A Dockerfile in any other directory usually belongs to another program, such as a database.
DOCKERFILE_DIRS: Final = ("", "docker/", "deploy/", "packaging/", "etc/")
UNREAD_MAX: Final = 10  # The number of skipped parts that are listed for one file.
_parse_dockerfile = lru_cache(maxsize=4)(parse_dockerfile)
# The most common names come first.
ENV_EXAMPLE_FILES = (
    ".env.example",
    ".env.sample",
    ".env.template",
    ".env.dist",
    "env.example",
    ".env.defaults",
)
# Matches file names that refer to a non-production environment.
NON_PRODUCTION_NAME = re.compile(
    r"(?:^|[.\-_])(?:test|testing|ci|docker|dev|development)(?:$|[.\-_])"
)


def find_dockerfile(application: Application) -> str:
    """Return the path of the Dockerfile that provides hints, or an empty string."""
    paths = {path.lower(): path for path in application.files}
    candidates = (
        directory + name
        for directory in DOCKERFILE_DIRS
        for name in ("dockerfile", "containerfile")
    )
    return next((paths[path] for path in candidates if path in paths), "")


def read_dockerfile(application: Application) -> Dockerfile:
    return _parse_dockerfile(application.text(find_dockerfile(application)))


def list_unread(application: Application) -> list[Finding]:
    """Return a finding for each file that could not be read or was not fully understood."""
    compose = application.compose
    own_parts = [
        part for service in compose.services.values() if service.build for part in service.unread
    ]
    findings = [
        Finding(what=f"{file} {cause}", skipped=True)
        for file, cause in application.unreadable_hints.items()
    ]
    for file, parts in (
        ("Procfile", parse_procfile(application.text("Procfile")).unread),
        (find_dockerfile(application), read_dockerfile(application).unread),
        (compose.path, (*compose.unread, *own_parts)),
    ):
        messages = list(dict.fromkeys(map(str, parts)))
        if len(messages) > UNREAD_MAX:
            messages[UNREAD_MAX:] = [f"{len(messages) - UNREAD_MAX} more parts"]
        findings += [Finding(what=message, file=file, skipped=True) for message in messages]
    return findings


def read_env_example(application: Application) -> tuple[str, dotenv.EnvFile]:
    """Return the name and the parsed contents of the example .env file.

    Its values are public and meant for development, so they must not become a plan's settings.
    """
    candidates = [
        path
        for path in application.files
        if "/" not in path and is_example(path) and "schema" not in path.lower()
    ]
    file = application.find_first(*ENV_EXAMPLE_FILES) or min(
        candidates,
        key=lambda name: (bool(NON_PRODUCTION_NAME.search(name.lower())), len(name), name),
        default="",
    )
    return file, dotenv.read(application.text(file))
