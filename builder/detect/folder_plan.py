"""Generate a plan for an application directory.

This is used by `stead plan init` and by builds of directories that have no plan.
"""

from __future__ import annotations

import os
import tempfile
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from builder.detect.application import Toolchain, TrialResult
from builder.detect.compose_selection import Selection
from builder.detect.configuration.other_processes import find_other_processes
from builder.detect.docker_and_procfile.compose_reader import add_compose_files
from builder.detect.kinds import detect, reject_unrecognized
from builder.detect.monorepo.former_plan import FormerPlan
from builder.detect.monorepo.plan_location import derive_package_name
from builder.detect.monorepo.related_members import check_member
from builder.detect.monorepo.workspace_search import read_application
from builder.detect.plan_text import GeneratedPlan, render_plan
from builder.detect.runtime_version import LANGUAGES
from builder.plan.folder import PlanPlace
from builder.plan.marker import render_marker
from builder.source.cache import choose_cache_dir
from builder.source.scheme import FetchContext
from hart.runtime.backing_services import BACKING_SERVICES
from steadlib.errors import SteadError, with_next
from steadlib.files import make_dirs, translate_os_errors


def generate_plan(
    app_dir: Path,
    *,
    origin: str | None = None,
    kind: str | None = None,
    process: str | None = None,
    excluded_dirs: Collection[Path] = (),
    allow_trial_run: bool = True,
    trial_result: TrialResult | None = None,
    own_runtime: bool = True,
    existing_plan: FormerPlan | None = None,
    guess_index: int = 0,
    context: FetchContext | None = None,
    recorded: Selection | None = None,
) -> GeneratedPlan | None:
    """Return a plan for the application in a directory, or None if it contains none.

    Raise PlanError if a correct plan can't be generated.

    - `excluded_dirs` lists directories to ignore, such as the build's results directory.
    - `process` selects a Procfile process, whose name is appended to the plan's name.
    - `allow_trial_run` allows the first build to do a trial run, which starts the program once in a
      sandbox to check the plan's guesses.
    - `trial_result` is the result of a trial run that has already taken place.
    - `own_runtime` bundles the interpreter and libraries, so that hosts don't need them.
    - `existing_plan` is the application's existing plan.
    - `guess_index` selects one of several guesses for the start command.
    - `context` provides Compose. By default, it has this process's variables and source cache.
    - `recorded` holds the Compose files of the existing plan.
    """
    application = replace(read_application(app_dir, without=excluded_dirs), process=process or "")
    if context is None:
        cache = choose_cache_dir(None, os.environ)
        context = FetchContext(plan_dir=app_dir, cache=cache, environ=os.environ)
    application = add_compose_files(application, app_dir, context, recorded or Selection())
    detected = detect(replace(application, guess_index=guess_index), kind)
    if detected is None:
        reject_unrecognized(application)
        return None
    detected = check_member(detected, is_chosen=bool(kind or existing_plan))
    name = avoid_reserved_name(derive_package_name(app_dir))
    if process:
        name += f"-{process}"
    if existing_plan is not None:
        name = existing_plan.name
        detected = replace(detected, version=existing_plan.version)
    if not own_runtime:
        detected = replace(detected, runtime="", toolchain=Toolchain(), host_libraries=False)
    member = detected.workspace.member if detected.workspace else ""
    # The marker is a comment that tells the first build how to regenerate the plan.
    marker = ""
    if allow_trial_run and detected.start is not None:
        marker = render_marker(
            kind, process, member, started=trial_result is not None, own_runtime=own_runtime
        )
    other_processes = list(
        find_other_processes(application, detected, lambda variant: detect(variant, kind))
    )
    return render_plan(
        application,
        detected,
        name=name,
        origin=origin,
        trial=trial_result,
        marker=marker,
        other_processes=other_processes,
        former=existing_plan,
    )


def avoid_reserved_name(name: str) -> str:
    """Return a package name that doesn't clash with the name of an included plan.

    The plans included with Stead produce packages in the user's origin, such as ORIGIN/python.
    """
    return f"{name}-app" if name in LANGUAGES or name in BACKING_SERVICES else name


def generate_locked_plan(
    app_dir: Path,
    create_lock: Callable[[], Path | None],
    say: Callable[[str], None],
    **plan_options: Any,
) -> GeneratedPlan | None:
    """Like `generate_plan`, but first try to create the lock file if it is missing.

    With a lock file, the build steps need no network access. A failure to create it is raised only
    if it means that no build could fetch the dependencies.
    """
    plan = generate_plan(app_dir, **plan_options)
    if plan is None or not plan.lacks_lock_file:
        return plan
    try:
        lock_path = create_lock()
    except SteadError as error:  # The network or the package manager may be unavailable.
        if error.data.get("no_build"):  # A build would fail in the same way.
            raise
        say(f"cannot create a lock file: {with_next(error)}")
        return plan
    if lock_path is not None:
        say(f"wrote {os.path.relpath(lock_path, app_dir)}")
    return generate_plan(app_dir, **plan_options)


@contextmanager
def write_temporary_plan(plan: GeneratedPlan, application: Path) -> Iterator[PlanPlace]:
    """Write the plan to a temporary directory for the duration of one build.

    `application` is the application's source directory.
    """
    with tempfile.TemporaryDirectory(prefix="stead-plan-") as directory:
        for path, text in plan.files.items():
            target = Path(directory, path)
            make_dirs(target.parent)
            with translate_os_errors(target):
                target.write_text(text)
        source_root = Path(os.path.normpath(application.absolute() / plan.relative_root))
        plan_dir = Path(directory)
        yield PlanPlace(
            file=plan_dir / "plan.toml", directory=plan_dir, context=plan_dir, detected=source_root
        )
