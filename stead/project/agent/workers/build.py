"""The worker that writes a plan or builds a package. Its output is shown to the user as is.

A worker is a child process that runs one operation. A plan is a package's build recipe.
"""

from dataclasses import replace
from pathlib import Path

from builder.build import build
from builder.cli.package import default_options
from builder.cli.plan import (
    check_no_plan_exists,
    example_files,
    generate_application_plan,
    show_written,
    write_missing,
)
from builder.detect.monorepo.plan_location import get_plan_directory
from builder.execution.reporter import Reporter
from hart.archive.package_format import PackageFormat
from hart.keys.cache import KeyKind, generate_signing_pair
from stead.project.agent.workers.process import serve
from stead.project.agent_protocol.operations import BuildPackage, InitPlan


def init_plan(_: InitPlan) -> None:
    detected = generate_application_plan(None, None, None, allow_trial_run=True, own_runtime=True)
    if detected and detected.relative_root:
        plan_dir = get_plan_directory(Path(), detected.relative_root, None)
    else:
        plan_dir = Path("habitat")
    check_no_plan_exists(plan_dir)
    files = (
        detected.files
        if detected
        else example_files(None, plan_dir, None, minimal=False, shell=False)
    )
    show_written(detected, *write_missing(plan_dir, files))


def build_package(request: BuildPackage) -> str:
    options = replace(
        default_options(Path(request.home, "results", request.origin)),
        origin=request.origin,
        if_changed=request.if_changed,
        formats=(PackageFormat.STEAD,),
    )
    keys = options.keys
    has_signing_key = any(
        entry.key.name == request.origin and entry.kind is KeyKind.SIGNING_SECRET
        for entry in keys.list()
    )
    if not has_signing_key:
        revision = keys.free_revision(request.origin, options.now_s)
        keys.store_pair(generate_signing_pair(request.origin, revision))
    return str(build(Path(request.plan), options, Reporter()).ident)


if __name__ == "__main__":
    serve(init_plan, build_package)
