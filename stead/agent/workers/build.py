"""The worker that builds a package. Its output is shown to the user as is.

A worker is a child process that runs one operation.
"""

from dataclasses import replace
from pathlib import Path

from builder.build import build
from builder.cli.package import default_options
from builder.conda.lock import parse_lock, render_lock
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.source.scheme import FetchContext
from builder.workspace.installed import lock_releases
from hart.archive.package_format import PackageFormat
from hart.ident import Ident
from hart.keys.cache import KeyKind, generate_signing_pair
from stead.agent.workers.process import serve
from stead.hosts.operations import BuildPackage, CheckPackages
from stead.hosts.replies import PackageUpdate
from steadlib.errors import ConflictError, NotFoundError, UnavailableError


def prepare_options(request: BuildPackage | CheckPackages) -> Options:
    """Return the options of a build, generating a signing key if the origin has none."""
    origin = request.origin
    options = replace(
        default_options(Path(request.home, "results", origin)),
        origin=origin,
        formats=(PackageFormat.STEAD,),
        has_release_per_key=request.has_depot,  # Each deployer has a separate key.
        is_for_other_root=True,
        sandbox=request.sandbox,
        requires_sandbox=True,
    )
    keys = options.keys
    has_signing_key = any(
        entry.key.name == origin and entry.kind is KeyKind.SIGNING_SECRET for entry in keys.list()
    )
    if not has_signing_key:
        keys.store_pair(generate_signing_pair(origin, keys.free_revision(origin, options.now_s)))
    return options


def build_package(request: BuildPackage) -> str:
    options = replace(
        prepare_options(request),
        if_changed=request.if_changed,
        image_values=request.image_values,
        received_image=request.received_image,
        provided_keys=request.provided_keys,
        service_group=request.service_group,
        held_packages=request.held_packages,
        generates_secrets=True,
    )
    reporter = Reporter(is_brief=request.is_brief, refused_faults=request.refused_faults)
    with lock_releases(options.root):
        return str(build(Path(request.plan), options, reporter).ident)


def check_packages(request: CheckPackages) -> list[PackageUpdate]:
    # These modules load the download clients, which most builds do not need.
    from builder.runtimes.included import outdated, provide
    from builder.source import deb

    options, reporter = prepare_options(request), Reporter()
    if request.should_rebuild:
        deb.expire_package_lists(provide.build_fetch_context(options, provide.PLANS))

    def build_plan(directory: Path, plan_options: Options) -> Ident:
        return build(directory, plan_options, reporter).ident

    updates = check_conda_lock(request, options)
    for package in request.packages:
        if package.conda_role:
            continue
        ident = Ident.parse(package.ident)
        current = outdated.BundledRelease(
            ident=ident,
            built_at=package.built_at,
            requirement=package.requirement,
            manifest=package.manifest,
            libraries=package.libraries,
            conda_files=package.conda_files,
            has_older_plan=package.has_older_plan and request.should_rebuild,
        )
        try:
            update = outdated.find_update(current, options)
        except (ConflictError, NotFoundError, UnavailableError) as error:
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


def check_conda_lock(request: CheckPackages, options: Options) -> list[PackageUpdate]:
    """Compare the packages that an application runs with the newest of their locked series."""
    packages = [package for package in request.packages if package.conda_role]
    if not packages:
        return []
    from builder.conda.inspection import refuse_new_overlaps
    from builder.conda.refresh import describe_updates, refresh_environments  # This is slow.

    context = FetchContext(plan_dir=Path(), cache=options.root.sources, environ=options.environ)
    locked = parse_lock(request.conda_lock)
    try:
        refreshed = refresh_environments(locked, context)
        if request.should_rebuild:  # The check downloads the packages, which a status must not do.
            refuse_new_overlaps(refreshed, locked, context)
    except (ConflictError, NotFoundError, UnavailableError) as error:
        return [PackageUpdate(ident=package.ident, error=str(error)) for package in packages]
    locked_files = {entry.request: entry.files for entry in locked}
    newest = {(str(entry.target), str(entry.role)): entry for entry in refreshed}
    text = render_lock(refreshed) if set(refreshed) != set(locked) else ""
    updates = []
    for package in packages:
        if environment := newest.get((package.target, package.conda_role)):
            files = package.conda_files or locked_files[environment.request]
            if reason := describe_updates(files, environment):
                updates.append(PackageUpdate(ident=package.ident, reason=reason, conda_lock=text))
    return updates


if __name__ == "__main__":
    serve(build_package, check_packages)
