"""Load the test suites from a plan's `tests` directory.

Each `NAME.checks.toml` defines a suite, and `checks.toml` is shared by all suites. A suite combines
the configuration, binds and checks of both files, and its own file takes precedence. If the
`default` suite has no file of its own, it consists of `checks.toml` alone.

If a suite's own checks only need rendered files, the suite does not start the service and skips the
shared checks that would need it. Executable test programs run in every suite that starts the
service.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from msgspec import Struct, field
from msgspec.structs import replace

from builder.plan.folder import read_text
from hart.checks.core.check_file import CheckFile, GivenBind, read_checks
from hart.checks.core.kinds import Check
from hart.config.layers import merge
from hart.editor_files import is_editor_file
from steadlib.errors import NotFoundError
from steadlib.limits import CHECK_FILE_MAX
from steadlib.spelling import did_you_mean

SHARED_CHECKS_FILE: Final = "checks.toml"
DEFAULT_SUITE: Final = "default"
# The file properties that can be checked without writing the file.
RENDERED_PROPERTIES: Final = frozenset({"exists", "content", "json"})


class Suite(Struct, frozen=True, kw_only=True):
    """A test suite.

    `files` lists the check files to pass to the supervisor. `needs_service` is true if the service
    must be running.
    """

    name: str
    files: tuple[Path, ...] = ()
    checks: tuple[Check, ...] = ()
    config: Mapping[str, object] = field(default_factory=dict)
    binds: Mapping[str, GivenBind] = field(default_factory=dict)
    needs_service: bool = True


def read_suites(plan_dir: Path, *, strict: bool) -> list[Suite]:
    """Return a plan's suites ordered by name. Raise PlanError if a file is invalid."""
    tests_dir = plan_dir / "tests"
    paths = {
        path.name.removesuffix(f".{SHARED_CHECKS_FILE}"): path
        for path in sorted(tests_dir.glob(f"*.{SHARED_CHECKS_FILE}"))
        if not is_editor_file(path.name)
    }
    files = {
        path: read_checks(read_text(path, limit=CHECK_FILE_MAX), thing=str(path), strict=strict)
        for path in paths.values()
    }
    shared_path = tests_dir / SHARED_CHECKS_FILE
    shared = read_shared_checks(plan_dir, strict=strict)
    shared_paths: tuple[Path, ...] = () if shared is None else (shared_path,)
    suites = [
        merge_suite(name, shared, files[path], (*shared_paths, path))
        for name, path in paths.items()
    ]
    if DEFAULT_SUITE not in paths and (shared is not None or not suites):
        suites.insert(0, merge_suite(DEFAULT_SUITE, shared, CheckFile(), shared_paths))
    return suites


def read_shared_checks(plan_dir: Path, *, strict: bool) -> CheckFile | None:
    """Read the checks that all suites share, or return None if there is no such file."""
    path = plan_dir / "tests" / SHARED_CHECKS_FILE
    if not path.is_file():
        return None
    return read_checks(read_text(path, limit=CHECK_FILE_MAX), thing=str(path), strict=strict)


def merge_suite(
    name: str, shared: CheckFile | None, suite_file: CheckFile, files: tuple[Path, ...]
) -> Suite:
    """Create a suite by merging its own check file with the shared one."""
    shared = shared or CheckFile()
    # The suite's own checks decide whether the service is started, unless the suite has none.
    checks = suite_file.checks or shared.checks
    needs_service = not checks or not all(map(needs_rendering_only, checks))
    return Suite(
        name=name,
        files=files,
        checks=tuple(
            check
            for check in (*shared.checks, *suite_file.checks)
            if needs_service or needs_rendering_only(check)
        ),
        config=merge(shared.config, suite_file.config),
        binds={**shared.binds, **suite_file.binds},
        needs_service=needs_service,
    )


def needs_rendering_only(check: Check) -> bool:
    """Return whether a check only examines the rendered text of a template."""
    return (
        check.kind == "file"
        and check.subject.startswith(("config/", "hooks/"))
        and not check.expected.keys() - RENDERED_PROPERTIES
    )


def keep_render_checks(suite: Suite) -> Suite:
    """Return a copy of the suite with only the checks that need no running service."""
    return replace(
        suite, checks=tuple(filter(needs_rendering_only, suite.checks)), needs_service=False
    )


def select_suites(suites: list[Suite], names: tuple[str, ...]) -> list[Suite]:
    """Return the named suites, or all suites if `names` is empty.

    Raise NotFoundError for an unknown name.
    """
    by_name = {suite.name: suite for suite in suites}
    for name in names:
        if name not in by_name:
            raise NotFoundError(
                f"suite {name}",
                f"does not exist{did_you_mean(name, by_name)}",
                next=f"choose one of these suites: {', '.join(by_name)}",
            )
    return [by_name[name] for name in dict.fromkeys(names)] or suites


def list_test_programs(plan_dir: Path) -> list[Path]:
    """Return the executable files in the plan's `tests` directory, sorted by name."""
    tests_dir = plan_dir / "tests"
    if not tests_dir.is_dir():
        return []
    files = [
        path
        for path in sorted(tests_dir.iterdir())
        if not path.name.startswith(".") and not is_editor_file(path.name)
    ]
    return [
        path
        for path in files
        if path.suffix != ".toml" and path.is_file() and os.access(path, os.X_OK)
    ]
