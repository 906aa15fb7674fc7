"""Build the package to test, or reuse an earlier build of the same plan.

A root is the directory that holds Stead's packages and service data, and tests run in a temporary
one. A package that embeds the path of its root is built a second time for the temporary root.

For a test build, the `tests` directory does not count as an input, so editing a test does not
trigger a rebuild.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from builder.build import build_place, choose_origin, choose_release, load, resolve_deps
from builder.execution.options import Options
from builder.execution.process import interruptible
from builder.execution.reporter import Reporter
from builder.inputs.describe import BuildInputs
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
    inputs = None
    # If the plan packages application directories, the tests may be part of the application.
    if not plan.folders:
        plan = replace(plan, origin=choose_origin(requested_origin or plan.origin, location))
        resolved = resolve_deps(plan, options, target, reporter, place=location)
        tests = location.directory / "tests"
        inputs = BuildInputs(location, plan, resolved, options, purpose="test", without=[tests])
        key = inputs.description.key
        if key is not None and (cache_entry := buildcache.find(options.root, key)) is not None:
            _, path, relocatable = cache_entry
            return path, relocatable
    with interruptible():
        result = build_place(location, replace(options, if_changed=True), target, reporter)
    if inputs is not None and result.is_cacheable:
        inputs.host_files.update(result.host_files)
        buildcache.store(options.root, inputs, result.ident, result.artifact)
    return result.path, result.artifact.relocatable
