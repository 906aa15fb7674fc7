"""The worker that writes a plan or builds a package. Its output is shown to the user as is.

A worker is a child process that runs one operation. A plan is a package's build recipe.
"""

from dataclasses import replace
from pathlib import Path

from msgspec.structs import asdict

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
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.workspace.installed import lock_releases
from hart.archive.package_format import PackageFormat
from hart.ident import Ident
from hart.keys.cache import KeyKind, generate_signing_pair
from stead.project.agent.workers.process import serve
from stead.project.agent_protocol.operations import BuildPackage, CheckPackages, InitPlan
from stead.project.agent_protocol.replies import PackageUpdate
from steadlib.errors import NotFoundError, UnavailableError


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


def prepare_options(request: BuildPackage | CheckPackages) -> Options:
    """Return the options of a build, generating a signing key if the origin has none."""
    origin = request.origin
    options = replace(
        default_options(Path(request.home, "results", origin)),
        origin=origin,
        formats=(PackageFormat.STEAD,),
        has_release_per_key=request.has_depot,  # Each deployer has a separate key.
    )
    keys = options.keys
    has_signing_key = any(
        entry.key.name == origin and entry.kind is KeyKind.SIGNING_SECRET for entry in keys.list()
    )
    if not has_signing_key:
        keys.store_pair(generate_signing_pair(origin, keys.free_revision(origin, options.now_s)))
    return options


def build_package(request: BuildPackage) -> str:
    options = replace(prepare_options(request), if_changed=request.if_changed)
    with lock_releases(options.root):
        return str(build(Path(request.plan), options, Reporter()).ident)


def check_packages(request: CheckPackages) -> list[PackageUpdate]:
    # These modules load the download clients, which most builds do not need.
    from builder.runtimes.included import outdated, provide
    from builder.source import deb

    options, reporter = prepare_options(request), Reporter()
    if request.should_rebuild:
        deb.expire_package_lists(provide.build_fetch_context(options, provide.PLANS))

    def build_plan(directory: Path, plan_options: Options) -> Ident:
        return build(directory, plan_options, reporter).ident

    updates: list[PackageUpdate] = []
    for package in request.packages:
        ident = Ident.parse(package.ident)
        current = outdated.BundledRelease(**{**asdict(package), "ident": ident})
        try:
            update = outdated.find_update(current, options)
        except (NotFoundError, UnavailableError) as error:
            updates.append(PackageUpdate(ident=package.ident, error=str(error)))
            continue
        if update is None:
            continue
        updates.append(PackageUpdate(ident=package.ident, reason=update.reason))
        if request.should_rebuild:
            reporter.note(f"rebuilding {ident.name} {ident.version}: {update.reason}")
            with lock_releases(options.root):
                release = provide.build_and_install(
                    ident.family, update.program, options, reporter.note, build_plan
                )
            updates[-1].replacement = str(release)
    return updates


if __name__ == "__main__":
    serve(init_plan, build_package, check_packages)
