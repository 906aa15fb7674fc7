"""Regenerate an existing service's plan for `stead plan init --update`."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from dataclasses import asdict
from pathlib import Path

from builder.detect.compose_selection import Selection
from builder.detect.monorepo.former_plan import (
    GENERATED_HOOK_HEADER,
    LEGACY_HOOK_HEADER,
    merge_former_values,
)
from builder.detect.monorepo.plan_location import find_plan, get_plan_directory
from builder.detect.plan_text import GeneratedPlan
from builder.plan.folder import read_text
from builder.plan.marker import MARKER
from builder.plan.plan_toml import read_plan
from builder.plan.questions import Question
from hart.target import host_target
from hart.toml import loads
from steadlib.cli.console import say, show_json
from steadlib.errors import PlanError
from steadlib.files import make_dirs, translate_os_errors, write_atomic

DEFAULTS_FILE = "default.toml"


def update_plan(
    origin: str | None,
    kind: str | None,
    process: str | None,
    detect: Callable[..., GeneratedPlan | None],
    *,
    as_json: bool,
) -> None:
    """Replace the plan's files with the ones that this version of Stead generates.

    The old files are kept next to the new ones as NAME.bak. Stead never reads these backups.
    """
    location = find_plan(Path("habitat", process) if process else Path(), host_target())
    if location.is_shell:
        raise PlanError(
            os.path.relpath(location.file),
            "is a plan.sh, which plan init cannot regenerate",
            next="edit the plan manually",
        )
    detected, service_name = regenerate_plan(location.file, origin, kind, process, detect)
    new_directory = get_plan_directory(Path(), detected.relative_root, process)
    files = dict(detected.files)
    removed_settings: list[str] = []
    old_defaults_file = location.directory / DEFAULTS_FILE
    if DEFAULTS_FILE in files and old_defaults_file.is_file():
        old_defaults = loads(read_text(old_defaults_file), thing=DEFAULTS_FILE)
        files[DEFAULTS_FILE], removed_settings = merge_former_values(
            files[DEFAULTS_FILE], old_defaults
        )
    backups = [
        os.path.relpath(path)
        for path in back_up_plan_files(location.directory, files, new_directory)
    ]
    for path, content in files.items():
        make_dirs((new_directory / path).parent.absolute())
        write_atomic(new_directory / path, content.encode())
    if as_json:
        findings = [asdict(finding) for finding in detected.findings]
        show_json(
            {
                "plan": str(new_directory),
                "written": [str(new_directory / path) for path in files],
                "kept": backups,
                "findings": findings,
            }
        )
        return
    for finding in detected.findings:
        say(str(finding))
    show_questions(detected.questions)
    for path in files:
        say(f"wrote {new_directory / path}")
    for path in backups:
        say(f"saved a backup as {path}")
    if removed_settings:
        say(
            f"removed settings: {', '.join(removed_settings)}; to unset them on a running service: "
            f"stead config apply {service_name} --unset KEY"
        )
    say("next: stead pkg build --load")


def show_questions(questions: dict[str, Question]) -> None:
    for name, question in questions.items():
        say(f"omitted: {name}: {question.problem}")
        for line in question.advice.split("\n"):
            say(f"    {line}")


def regenerate_plan(
    plan_file: Path,
    origin: str | None,
    kind: str | None,
    process: str | None,
    detect: Callable[..., GeneratedPlan | None],
) -> tuple[GeneratedPlan, str]:
    """Return a new plan for an existing service, and the service's name.

    `detect` generates the plan. The origin and the kind default to those of the existing plan.
    """
    text = read_text(plan_file)
    plan = read_plan(text, thing=os.path.relpath(plan_file))
    # A generated plan starts with a marker comment that names the kind of application.
    marker = MARKER.match(text)
    previous_kind = marker["kind"] if marker else None
    recorded = Selection.from_plan(text)
    detected = detect(
        origin or plan.origin, kind or previous_kind, process, former=plan, recorded=recorded
    )
    if detected is None:
        raise PlanError(
            os.path.relpath(plan_file),
            "cannot be regenerated because no supported application was detected",
            next="edit the plan manually",
        )
    return detected, plan.name


def back_up_plan_files(
    directory: Path, files: dict[str, str], new_directory: Path
) -> Iterator[Path]:
    """Rename outdated plan files to backups and yield the backup paths.

    This covers files that are about to be replaced and hooks that only the old plan needed.
    """
    hooks = [
        f"hooks/{name}"
        for name in ("init", "release")
        if is_generated_hook(directory / "hooks" / name)
    ]
    for path in dict.fromkeys(["plan.toml", *files, *hooks]):
        old_file = directory / path
        if not old_file.is_file():
            continue
        is_same_path = old_file == new_directory.absolute() / path
        if is_same_path and old_file.read_text("utf-8") == files.get(path):
            continue
        suffixes = [".bak", *(f".{number}.bak" for number in range(2, 100))]
        candidates = (old_file.with_name(old_file.name + suffix) for suffix in suffixes)
        backup = next(candidate for candidate in candidates if not candidate.exists())
        with translate_os_errors(old_file):
            old_file.rename(backup)
        yield backup


def is_generated_hook(hook: Path) -> bool:
    headers = (GENERATED_HOOK_HEADER, LEGACY_HOOK_HEADER)
    return hook.is_file() and hook.read_text("utf-8", "replace").startswith(headers)
