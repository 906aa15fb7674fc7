"""Build the package to test, or reuse an earlier build of the same plan.

A root is the directory that holds Stead's packages and service data, and tests run in a temporary
one. A package that embeds the path of its root is built a second time for the temporary root.

For a test build, the `tests` directory does not count as an input, so editing a test does not
trigger a rebuild.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from builder.build import build, choose_origin, choose_release, key_of, load, resolve_deps
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.plan.folder import PlanPlace
from builder.plan_test.temporary_root import TemporaryRoot
from builder.steps import buildcache
from hart.package import read_artifact
from hart.target import host_target


def get_test_artifact(
    location: PlanPlace, options: Options, reporter: Reporter, temporary: TemporaryRoot
) -> Path:
    """Return an artifact of the plan that can be installed in the temporary root."""
    path, relocatable = build_or_reuse(location, options, reporter)
    if relocatable:
        return path
    reporter.note("the package is not relocatable, so the temporary root needs its own build")
    metadata = read_artifact(path).metadata
    temporary.link_packages((*metadata.tdeps, *metadata.build_deps, *metadata.build_tdeps))
    temporary.share_sources()
    path, _ = build_or_reuse(location, replace(options, root=temporary.root), reporter)
    return path


def build_or_reuse(location: PlanPlace, options: Options, reporter: Reporter) -> tuple[Path, bool]:
    """Build or reuse the plan's artifact, and return its path and whether it is relocatable."""
    target = host_target()
    requested_origin = (
        options.origin or options.environ.get("STEAD_ORIGIN") or options.environ.get("HAB_ORIGIN")
    )
    plan, _, _ = load(
        location,
        origin=requested_origin,
        release=choose_release(options),
        target=target,
        options=options,
    )
    key = None
    # If the plan packages application directories, the tests may be part of the application.
    if not plan.folders:
        plan = replace(plan, origin=choose_origin(requested_origin or plan.origin, location))
        resolved = resolve_deps(plan, options, target, reporter)
        # The cache key ignores the results directory, so this leaves the tests out of it.
        key_options = replace(options, results=location.directory / "tests")
        key = key_of(location, plan, resolved, key_options, target)
    if key is not None and (cache_entry := buildcache.find(options.root, key)) is not None:
        _, path, relocatable = cache_entry
        return path, relocatable
    result = build(location.file, replace(options, if_changed=True), reporter)
    if key is not None:
        buildcache.store(options.root, key, result.ident, result.artifact)
    return result.path, result.artifact.relocatable
