"""Find and read the plans under a directory.

In a Git working tree, the search covers only files that Git tracks or does not ignore. It always
skips files created by builds and package managers, and plans that apply only to other targets.

All plans are read before the first build starts, and all problems are reported together.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from builder.build import choose_origin, choose_release, load
from builder.execution.options import Options
from builder.inputs.scope import find_scope
from builder.plan.folder import PLAN_NAMES, PlanPlace, locate
from builder.plan.private_names import ExclusionReason
from builder.source.folder import FileFilter, list_git_files
from builder.workspace.core.graph import WorkspacePlan
from hart.ident import Ident
from hart.target import Target
from steadlib.errors import NotFoundError, PlanError, SteadError


def find_plans(workspace_dir: Path, options: Options, target: Target) -> list[WorkspacePlan]:
    """Return the plans under a directory.

    Raise NotFoundError if there are none, or a PlanError that lists every unreadable plan.
    """
    files = find_files(workspace_dir, PLAN_NAMES)
    workspace_dir = workspace_dir.absolute()
    locations: list[PlanPlace] = []
    problems: list[SteadError] = []
    for context in find_build_contexts(files, workspace_dir, options.output_dirs):
        try:
            locations.append(locate(context, target))
        except NotFoundError:
            continue  # The plan applies only to other targets.
        except SteadError as error:
            problems.append(error)

    def read(location: PlanPlace) -> WorkspacePlan | SteadError:
        try:
            return read_workspace_plan(location, options, target)
        except SteadError as error:
            return error

    # Use threads because reading a plan.sh means executing it.
    with ThreadPoolExecutor(options.jobs) as threads:
        outcomes = list(threads.map(read, locations))
    problems += [outcome for outcome in outcomes if isinstance(outcome, SteadError)]
    if problems:
        raise combine_errors(problems)
    plans = [outcome for outcome in outcomes if isinstance(outcome, WorkspacePlan)]
    if not plans:
        raise NotFoundError(
            str(workspace_dir),
            "contains no plan.toml or plan.sh",
            next="to create a plan: stead plan init NAME",
        )
    return plans


def find_files(workspace_dir: Path, names: Collection[str]) -> list[Path]:
    """Return the absolute paths of the source files that have one of the names."""
    if not workspace_dir.is_dir():
        raise NotFoundError(
            str(workspace_dir),
            "no such directory",
            next="specify the directory that contains the plans",
        )
    workspace_dir = workspace_dir.absolute()
    file_filter = FileFilter(workspace_dir)
    git_files = list_git_files(workspace_dir)
    candidates = (
        path
        for path in (file_filter.walk() if git_files is None else git_files)
        if path.name in names and path.is_file()
    )
    return [
        path
        for path in candidates
        if file_filter(path) not in (ExclusionReason.GENERATED, ExclusionReason.HISTORY)
    ]


def find_build_contexts(
    files: Iterable[Path], workspace_dir: Path, outputs: Collection[Path]
) -> list[Path]:
    """Return the directories to pass to `stead pkg build` for the given plan files.

    This is normally the plan's own directory. For a plan inside `habitat` or a target-specific
    directory, it is the enclosing application directory.
    """
    directories: dict[Path, None] = {}
    for file in sorted(files):
        if any(file.is_relative_to(output) for output in outputs):
            continue
        directory = file.parent
        # For example, app/habitat/x86_64-linux becomes app/habitat and then app.
        for wrapper_names in (tuple(Target), ("habitat",)):
            if directory.name in wrapper_names and directory != workspace_dir:
                directory = directory.parent
        directories[directory] = None
    return list(directories)


def read_workspace_plan(location: PlanPlace, options: Options, target: Target) -> WorkspacePlan:
    requested_origin = (
        options.origin or options.environ.get("STEAD_ORIGIN") or options.environ.get("HAB_ORIGIN")
    )
    plan, _, text = load(
        location,
        origin=requested_origin,
        release=choose_release(options),
        target=target,
        options=options,
    )
    return WorkspacePlan(
        ident=Ident(
            choose_origin(requested_origin or plan.origin, location), plan.name, plan.version
        ),
        file=os.path.relpath(location.file),
        context=location.context,
        text=text,
        dependencies=(*plan.build_deps, *plan.deps),
        inputs=find_scope(location, plan, options.output_dirs).paths,
    )


def combine_errors(problems: list[SteadError]) -> SteadError:
    """Combine the errors of one or more plans into a single error."""
    if len(problems) == 1:
        return problems[0]
    details = "".join(f"\n  {error.describe()}" for error in problems)
    return PlanError(
        "plans",
        f"{len(problems)} cannot be read{details}",
        next="run stead plan check DIR for each plan",
    )
