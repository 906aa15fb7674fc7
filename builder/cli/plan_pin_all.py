"""Find and apply the updates of all plans below a directory, for `stead plan pin --all`.

Packages from conda-forge stay within their locked series, and images keep their tag. No plan is
executed, and a plan that cannot be checked does not stop the others.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Literal

from msgspec import Struct

from builder.conda.core.environment import Environment, list_changes, list_requests
from builder.conda.inspection import refuse_new_overlaps
from builder.conda.lock import LOCK_NAME, read_lock, write_lock
from builder.conda.refresh import list_held_updates, refresh_environments
from builder.conda.substitution import apply_substitutions, list_locked_substitutions
from builder.detect.image.table_text import replace_source
from builder.image.registry import pin_reference
from builder.plan.folder import PLAN_NAMES
from builder.plan.image_table import select_conda_deps
from builder.plan.model import Image, Plan
from builder.plan.plan_toml import read_plan
from builder.source.scheme import FetchContext
from builder.steps.pin import read_for_editing
from builder.workspace.find import find_files
from steadlib.errors import NotFoundError, PlanError, SteadError, with_next
from steadlib.files import write_atomic


class PlanStatus(Struct, frozen=True):
    """The result for one plan. `exit_code` is that of the error which prevented its check."""

    plan: str
    status: Literal["current", "outdated", "updated", "held", "unchecked"]
    changes: Sequence[str] = ()
    reason: str = ""
    exit_code: int = 0


def update_plans(
    directory: Path, context: FetchContext, *, should_write: bool
) -> Iterator[PlanStatus]:
    """Yield the status of each plan, and of each lock of an application without a plan."""
    files = find_files(directory, (*PLAN_NAMES, LOCK_NAME))
    if not files:
        raise NotFoundError(
            str(directory),
            f"contains no plan.toml, plan.sh or {LOCK_NAME}",
            next="specify the directory that contains the plans",
        )
    plan_dirs = {file.parent for file in files if file.name in PLAN_NAMES}
    for file in sorted(files):
        if file.name == LOCK_NAME and file.parent in plan_dirs:
            continue
        path = Path(os.path.relpath(file))
        try:
            yield _update_plan(path, context, should_write=should_write)
        except SteadError as error:
            yield PlanStatus(str(path), "unchecked", (), with_next(error), error.exit_code)


def _update_plan(file: Path, context: FetchContext, *, should_write: bool) -> PlanStatus:
    lock = file.with_name(LOCK_NAME)
    locked = read_lock(lock)
    image = None
    if file.name == "plan.toml":
        plan = read_plan(read_for_editing(file)[1], thing=str(file))
        image = plan.image  # The lock of an image pins its container runtime.
        if not _is_lock_of(plan, locked, context):
            raise PlanError(
                str(lock),
                "does not match the plan's dependencies" if locked else "is missing",
                next=f"stead plan pin {shlex.quote(str(file.parent))}",
            )
    if not locked:
        return PlanStatus(str(file), "unchecked", reason=f"it has no {LOCK_NAME}")
    refreshed = refresh_environments(locked, context)
    before = {entry.request: entry for entry in locked}
    changes = sorted({text for new in refreshed for text in list_changes(before[new.request], new)})
    held = list_held_updates(refreshed, context)
    reason = f"the plan's versions exclude {', '.join(held)}" if held else ""
    tag = _find_tag(image) if image else ""
    reference = pin_reference(tag, context) if tag else ""
    if changes and should_write:
        refuse_new_overlaps(refreshed, locked, context)
        write_lock(lock, refreshed)
    if image and not tag:
        reason = "its image was not checked, because it is not a tag in a registry"
        if not changes:
            return PlanStatus(str(file), "unchecked", reason=reason)
    elif image and reference != image.reference:
        changes.append(f"{tag} (new build)")
        if should_write:
            _write_reference(file, reference)
    if not changes:
        return PlanStatus(str(file), "held" if held else "current", reason=reason)
    return PlanStatus(str(file), "updated" if should_write else "outdated", changes, reason)


def _is_lock_of(plan: Plan, locked: Sequence[Environment], context: FetchContext) -> bool:
    plan = apply_substitutions(plan, list_locked_substitutions(plan, locked))
    expected = {
        (request.role, request.requires)
        for target in {entry.target for entry in locked if entry.role == "deps"} or {context.target}
        for request in list_requests(
            select_conda_deps(plan, target),
            plan.conda_build_deps,
            target=target,
            build_target=target,
        )
    }
    return expected == {(entry.role, entry.requires) for entry in locked}


def _find_tag(image: Image) -> str:
    """Return an image's NAME:TAG, or "" if it does not follow a tag in a registry."""
    name = (image.reference or "").partition("@")[0]
    return name if ":" in name.rpartition("/")[2] else ""


def _write_reference(file: Path, reference: str) -> None:
    bom, text = read_for_editing(file)
    text = replace_source(text, Image(reference=reference), thing=str(file))
    write_atomic(file, (bom + text).encode(), mode=file.stat().st_mode & 0o777)
