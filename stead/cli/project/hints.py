"""Let the advice that a project command prints name the project's commands and environment."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from stead.environments import PRODUCTION
from stead.files.project_file import Project
from steadlib.advice import adapt_for_project
from steadlib.cli.console import hint_rewriters


def build_adapter(project: Project) -> Callable[[str], str]:
    environment = "" if project.environment == PRODUCTION else project.environment
    entries = [login.to_entry() for login in project.hosts]
    return partial(
        adapt_for_project, service=project.service, environment=environment, entries=entries
    )


def advise_for_project(project: Project) -> None:
    """Adapt all later messages and errors. Data, such as a log or a variable, stays as it is."""
    hint_rewriters.messages = build_adapter(project)
