"""Build an artifact from a plan. This module implements `stead pkg build`.

A plan is the recipe for a package, and an artifact is the signed archive that the build produces.
The plan, its directory, the signing key and the dependencies are all checked before the first step
runs. If a step fails, its log is kept and the artifact cache is left unchanged.

A package is identified by its ident, ORIGIN/NAME/VERSION/RELEASE. The origin is the namespace whose
key signs the package. The version comes from the plan, and the release is the build's timestamp.

Builds of a plan.toml and a plan.sh differ only in how their steps run (see plan_steps.py and
plan_sh_steps.py).
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from builder.build_state import Session
from builder.conda.lock import get_lock_path
from builder.execution.builddir import claimed
from builder.execution.deps import ResolvedDependencies
from builder.execution.environment import epoch_to_release, release_to_epoch
from builder.execution.faults import Fault
from builder.execution.host_tools.host_packages import HostPackage
from builder.execution.options import Options, apply_plan_format
from builder.execution.process import interruptible
from builder.execution.reporter import Reporter
from builder.execution.sandbox.isolation import Isolation
from builder.inputs.describe import BuildInputs
from builder.inputs.files import describe_missing_files
from builder.outputs.summary import BuildSummary, OtherFormatSummary
from builder.plan import checks, plan_sh
from builder.plan.accepted_version import INCLUDED_ORIGIN, describe_fallback
from builder.plan.folder import Folder, PlanPlace, locate, read_folder, read_text
from builder.plan.hooks import prepare_for_packaging
from builder.plan.model import Plan, cross_check
from builder.plan.plan_toml import read_build_toml, read_plan
from builder.source import cache, folder
from builder.source.scheme import FetchContext
from builder.steps import buildcache, plan_sh_steps, plan_steps
from builder.steps.assemble import BuiltArtifact, copy_to_results
from builder.steps.conda_dependencies import resolve_with_conda
from builder.steps.isolate import run_isolated
from hart.archive.package_format import PackageFormat
from hart.ident import ORIGIN, RELEASE, Ident
from hart.root import Root
from hart.target import Target, host_target
from steadlib.errors import ConflictError, NotFoundError, PlanError, UsageError
from steadlib.messages import to_plain

if TYPE_CHECKING:
    from builder.detect.plan_text import GeneratedPlan

STARTS_MAX = 3  # A plan.sh can add dependencies before and after it loads its scaffolding.


@dataclass(frozen=True, slots=True, kw_only=True)
class Built:
    """The result of a build.

    `path` is the artifact in the artifact cache, and `result` is its copy in the results directory.
    If `reused` is true, an existing artifact was still up to date. In that case nothing was built
    and `logs` is None. `reason` explains why `--if-changed` could not reuse an earlier build.
    """

    ident: Ident
    target: Target
    path: Path
    result: Path
    artifact: BuiltArtifact
    reused: bool
    logs: Path | None
    reason: str = ""
    is_cacheable: bool = True
    host_files: tuple[tuple[str, str], ...] = ()  # The path and digest of each copied host file.

    def as_json(self) -> dict[str, Any]:
        """Return the data that `stead pkg build --json` prints."""
        return dict(to_plain(self.summarize()))

    def summarize(self) -> BuildSummary:
        artifact = self.artifact
        return BuildSummary(
            ident=str(self.ident),
            target=str(self.target),
            artifact=str(artifact.path),
            result=str(artifact.result),
            artifact_size=artifact.size,
            sha256=artifact.sha256,
            blake2b=artifact.blake2b,
            others=[
                OtherFormatSummary(other.format, str(other.result), other.size, other.blake2b)
                for other in artifact.extra_artifacts
            ],
            relocatable=artifact.relocatable,
            built=not self.reused,
            logs=str(self.logs) if self.logs else None,
        )


def build(context: Path, options: Options, reporter: Reporter) -> Built:
    """Build the plan in the `context` directory.

    Raise PlanError for an invalid plan, NotFoundError for a missing key or dependency, TrustError
    for a source that fails verification, and BuildError for a failed step. Other errors are also
    possible.
    """
    with interruptible(), found(context, options, options.target, reporter) as location:
        return build_place(location, options, options.target, reporter)


@contextmanager
def found(
    context: Path, options: Options, target: Target, reporter: Reporter
) -> Iterator[PlanPlace]:
    """Yield the location of the plan to build.

    If the `context` directory contains an application but no plan, generate a temporary plan for
    this build. If the path does not exist but is the name of a plan included with Stead, use that
    plan.
    """
    try:
        location = _find_plan(context, target)
    except NotFoundError:
        if not context.exists() and len(context.parts) == 1:
            from builder.runtimes.included import provide

            if provide.is_plan_name(context.name):
                with provide.prepare_included_plan(context.name, options, reporter.note) as folder:
                    yield locate(folder, target)
                return
            if suggestion := provide.suggest_plan(context.name):
                raise NotFoundError(
                    context.name,
                    "is not a directory or the name of a plan included with Stead",
                    next=f"stead pkg build {suggestion}",
                ) from None
        if not context.is_dir():
            raise
        app_dir = context.absolute()
        plan = _generate_plan(app_dir, options, reporter)
        if plan is None:
            raise
        for finding in plan.findings:
            reporter.note(str(finding))
        reporter.note(
            "no plan found; building with the detected settings (to save them as a plan, run: "
            "stead plan init)"
        )
        from builder.detect.folder_plan import write_temporary_plan

        with write_temporary_plan(plan, app_dir) as temporary_location:
            yield temporary_location
        return
    yield location


def _find_plan(context: Path, target: Target) -> PlanPlace:
    """Locate a plan, importing application detection only if the directory has none."""
    try:
        return locate(context, target)
    except NotFoundError:
        from builder.detect.monorepo.plan_location import find_plan

        return find_plan(context, target)


def _generate_plan(app_dir: Path, options: Options, reporter: Reporter) -> GeneratedPlan | None:
    """Generate a plan for the application in a directory, or return None if it contains none."""
    # Application detection is slow to import, and existing plans do not need it.
    from builder.detect.folder_plan import generate_locked_plan
    from builder.steps.pin import create_lock

    fetch_context = FetchContext(
        plan_dir=app_dir,
        cache=options.root.sources,
        environ=options.environ,
        allow_private=options.allow_private,
        report=reporter.note,
    )
    return generate_locked_plan(
        app_dir,
        lambda: create_lock(app_dir, fetch_context),
        reporter.note,
        excluded_dirs=options.output_dirs,
        context=fetch_context,
    )


def load(
    place: PlanPlace, *, origin: str | None, release: str, target: Target, options: Options
) -> tuple[Plan, Folder, str]:
    """Return the parsed plan, the contents of its directory and its source text.

    A plan.sh is executed in order to read its variables.
    """
    text = read_text(place.file)
    if not place.is_shell:
        plan = read_plan(text, thing=str(place.file))
        return plan, read_folder(place.directory, schema_file=plan.schema_file), text
    folder = read_folder(place.directory, schema_file="config.schema.json")
    settings = read_build_toml(folder.build_toml or "", thing=str(place.directory / "build.toml"))
    variables = plan_sh_steps.evaluate(
        place,
        origin=origin,
        release=release,
        target=target,
        root=options.root,
        environ=options.environ,
        keys=options.keys,
        sandbox=options.sandbox,
        requires_sandbox=options.requires_sandbox,
        network=settings.network,
    )
    plan = plan_sh.plan_of(
        variables,
        has_run_hook="run" in folder.hooks,
        thing=str(place.file),
        beside=folder.service_toml,
    )
    return replace(plan, build=settings), folder, text


def build_place(place: PlanPlace, options: Options, target: Target, reporter: Reporter) -> Built:
    """Build the plan at the location `place` and record the result in the build cache."""
    release = choose_release(options)
    plan, folder, text = _load_validated(place, release, options, target, reporter)
    if options.received_image:  # Its sources and secrets have stayed on the user's machine.
        plan, options = replace(plan, folders=()), _select_stead_format(options)
    elif plan.image is not None:
        from builder.image import arguments  # Native builds do not need this module.

        values = arguments.find_values(plan.image, place.application, options)
        arguments.require_values(plan.image, values)
        options = replace(_select_stead_format(options), image_values=values)
    assert plan.origin is not None
    signing_key = options.keys.latest_secret(plan.origin)
    resolved = resolve_deps(plan, options, target, reporter, place=place)
    options = apply_plan_format(options, plan.build.format)
    inputs = BuildInputs(place, plan, resolved, replace(options, target=target))
    for warning in describe_missing_files(inputs.scope):
        reporter.fault(Fault.MISSING_FILES, warning)
    # Resolving the dependencies can take minutes.
    current_folder = read_folder(place.directory, schema_file=plan.schema_file)
    if (read_text(place.file), prepare_for_packaging(plan, current_folder)) != (text, folder):
        inputs.mark_unknown("the plan was edited after it was read")
    reason = ""
    if options.if_changed:
        key = inputs.description.key
        if key is not None and (cached_build := reuse(key, options, target, reporter)):
            return cached_build
        if reason := buildcache.explain_miss(options.root, inputs):
            reporter.progress(f"rebuilding because {reason}")
    ident = Ident(plan.origin, plan.name, plan.version, release)
    is_release_from_clock = options.release is None and not given_epoch(options)
    if is_release_from_clock:
        ident = first_free(ident, options.root, target)
    refuse_installed(ident, options.root)
    with claimed(options.root, ident) as directory:
        plan_steps.clear_prefix(options.root.package(ident))
        session = Session(
            plan=plan,
            plan_text=text,
            plan_files=folder,
            plan_location=place,
            ident=ident,
            target=target,
            directory=directory,
            dependencies=resolved,
            signing_key=signing_key,
            options=options,
            reporter=reporter,
            inputs=inputs,
            # `run_isolated` replaces this placeholder when it sets up the sandbox.
            isolation=Isolation(sandbox="", network=True),
        )
        ident, artifact = _run_steps(session)
        directory.clean(in_background=options.hurry)
    is_cacheable = buildcache.store(options.root, inputs, ident, artifact)
    return Built(
        ident=ident,
        target=target,
        path=artifact.path,
        result=artifact.result,
        artifact=artifact,
        reused=False,
        logs=directory.logs,
        reason=reason,
        is_cacheable=is_cacheable,
        host_files=tuple(inputs.host_files.items()),
    )


def _select_stead_format(options: Options) -> Options:
    """Skip Habitat's format, which is slow to compress, for a package that Habitat cannot run."""
    if PackageFormat.STEAD not in options.formats:
        raise UsageError("--format habitat", "cannot hold an image", next="use --format stead")
    return replace(options, formats=(PackageFormat.STEAD,))


def _load_validated(
    location: PlanPlace, release: str, options: Options, target: Target, reporter: Reporter
) -> tuple[Plan, Folder, str]:
    """Load and validate a plan, and set its origin.

    Return the plan, the contents of its directory as they will be packaged, and its source text.
    """
    requested_origin = (
        options.origin or options.environ.get("STEAD_ORIGIN") or options.environ.get("HAB_ORIGIN")
    )
    plan, folder, text = load(
        location, origin=requested_origin, release=release, target=target, options=options
    )
    plan = replace(plan, origin=choose_origin(requested_origin or plan.origin, location))
    # Validate again because the origin may have been set outside the plan.
    if problems := cross_check(plan):
        raise PlanError(str(location.file), problems[0].message)
    refuse(plan, folder, location, reporter)
    return plan, prepare_for_packaging(plan, folder), text


def _run_steps(session: Session) -> tuple[Ident, BuiltArtifact]:
    """Run the plan's steps, and return the package's final ident and its artifact.

    A plan.sh can change its version and its dependencies while it runs.
    """
    if session.plan.image is not None:
        from builder.steps import image_steps  # Native builds do not need these modules.

        return session.ident, image_steps.run(session, session.plan.image)
    mounted = {package.ident: package for package in session.dependencies.direct}

    def resolve_again(plan: Plan, known: Iterable[HostPackage]) -> ResolvedDependencies:
        resolved = resolve_deps(
            plan,
            session.options,
            session.target,
            session.reporter,
            known,
            place=session.plan_location,
            is_running=True,
        )
        if not set(resolved.idents) <= set(session.dependencies.idents):
            session.inputs.mark_unknown("the plan adds dependencies while it runs")
        if any(package.ident not in mounted for package in resolved.aliases.values()):
            mounted.update((package.ident, package) for package in resolved.direct)
            raise plan_sh_steps.RemountNeededError
        return resolved

    def run(isolated: Session) -> tuple[Ident, BuiltArtifact]:
        if session.inputs.is_sandboxed and isolated.sandbox is None:
            session.inputs.mark_unknown(isolated.isolation.reason)
        if session.plan_location.is_shell:
            return plan_sh_steps.run(isolated, resolve_again)
        return session.ident, plan_steps.run(isolated)

    for _ in range(STARTS_MAX):
        with suppress(plan_sh_steps.RemountNeededError):
            return run_isolated(session, run)
        session.reporter.clear()
        session.reporter.note("restarting the build with the dependencies that the plan has added")
        session.directory.reset()
        # The plan resolves its dependencies again, so these only select the sandbox's mounts.
        dependencies = replace(session.dependencies, build=tuple(mounted.values()))
        session = replace(session, dependencies=dependencies)
    raise PlanError(
        str(session.plan_location.file),
        "asks for different dependencies each time it runs",
        next="list them in pkg_deps and pkg_build_deps",
    )


def refuse(plan: Plan, folder: Folder, place: PlanPlace, reporter: Reporter) -> None:
    """Check the plan directory, raising on errors and reporting the other findings."""
    findings = checks.check_plan_directory(plan, folder, strict=not place.is_shell)
    for finding in checks.raise_on_errors(findings, place.directory):
        if finding.is_mistake:
            reporter.fault(Fault.PLAN_MISTAKES, str(finding))
        else:
            reporter.advise(str(finding))


def choose_origin(origin: str | None, place: PlanPlace) -> str:
    """Validate and return the origin that the caller selected.

    The order of precedence is `--origin`, STEAD_ORIGIN, HAB_ORIGIN and then the plan. As in
    Habitat, the environment overrides the plan.
    """
    if origin is None:
        raise UsageError(
            str(place.file),
            "has no origin",
            next='use --origin, set STEAD_ORIGIN, or add origin = "…" to the [package] table',
            reason="no_origin",
        )
    if not ORIGIN.fullmatch(origin):
        raise UsageError(f"origin {origin!r}", "is not valid (must match [a-z0-9][a-z0-9_-]*)")
    return origin


def choose_release(options: Options) -> str:
    """Return the release from `--release`, SOURCE_DATE_EPOCH or the clock, in that order."""
    if options.release is not None:
        if not is_release(options.release):
            raise UsageError(
                f"release {options.release!r}",
                "is not a 14-digit UTC timestamp",
                next="--release YYYYmmddHHMMSS",
            )
        return options.release
    if not (epoch := given_epoch(options)):
        return epoch_to_release(options.now_s)
    if not epoch.isascii() or not epoch.isdigit() or len(epoch) > 11:
        raise UsageError(f"SOURCE_DATE_EPOCH {epoch!r}", "is not a number of seconds")
    return epoch_to_release(int(epoch))


def given_epoch(options: Options) -> str:
    return options.environ.get("SOURCE_DATE_EPOCH", "").strip()


def first_free(ident: Ident, root: Root, target: Target) -> Ident:
    """Advance the ident's release timestamp until no earlier build is using it.

    This is needed because a script may build a package several times in one second.
    """
    while (
        os.path.lexists(root.package(ident) / "IDENT")
        or (root.artifacts / ident.archive_name(target)).exists()
    ):
        ident = replace(ident, release=epoch_to_release(release_to_epoch(str(ident.release)) + 1))
    return ident


def is_release(text: str) -> bool:
    """Return whether the text is a valid 14-digit timestamp."""
    try:
        return RELEASE.fullmatch(text) is not None and release_to_epoch(text) >= 0
    except ValueError:
        return False


def refuse_installed(ident: Ident, root: Root) -> None:
    """Raise ConflictError if the release is already installed.

    A directory without an IDENT file was left by a killed build and does not count.
    """
    if os.path.lexists(root.package(ident) / "IDENT"):
        raise ConflictError(
            f"package {ident}",
            f"is already installed under {root.path}, and releases are immutable",
            next="build with another --release",
        )


def resolve_deps(
    plan: Plan,
    options: Options,
    target: Target,
    reporter: Reporter,
    known: Iterable[HostPackage] = (),
    *,
    place: PlanPlace | None = None,
    is_running: bool = False,
) -> ResolvedDependencies:
    """Resolve the plan's dependencies.

    `known` lists host tools that an earlier call found. `place` locates the plan's conda.lock.
    `is_running` means that a plan.sh asks again during its build.
    """
    plan = with_included(plan, options, target, reporter)
    lock_path = get_lock_path(place) if place else None
    return resolve_with_conda(
        plan, known, lock_path, replace(options, target=target), reporter, is_running=is_running
    )


def with_included(plan: Plan, options: Options, target: Target, reporter: Reporter) -> Plan:
    """Replace dependencies on included plans with packages in the plan's own origin.

    Included plans, such as the one for Python, ship with Stead. Build any of their packages that
    are not available yet.
    """
    if target != host_target():
        return plan
    if not any(
        dependency.origin == INCLUDED_ORIGIN for dependency in (*plan.build_deps, *plan.deps)
    ):
        return plan

    # These modules load the download clients, which most plans do not need.
    from builder.runtimes.included import pip
    from builder.runtimes.included.provide import provide_included_package

    def build_included_plan(folder: Path, options: Options) -> Ident:
        return build_place(locate(folder, target), options, target, reporter).ident

    def provide(dependency: Ident) -> Ident:
        assert plan.origin is not None
        if dependency.origin != INCLUDED_ORIGIN:
            return dependency
        needs_pip = dependency.name == "python" and pip.is_called_by(plan.steps)
        ident = provide_included_package(
            dependency,
            plan.origin,
            options,
            reporter.note,
            build_included_plan,
            needs_pip=needs_pip,
        )
        if warning := describe_fallback(ident.name, ident.version or "", dependency.version):
            reporter.warning(warning)
        return ident

    return replace(
        plan, build_deps=tuple(map(provide, plan.build_deps)), deps=tuple(map(provide, plan.deps))
    )


def key_of(
    place: PlanPlace, plan: Plan, resolved: ResolvedDependencies, options: Options, target: Target
) -> str | None:
    """Return the build cache key, a hash of all inputs, or None if they cannot be known."""
    options = apply_plan_format(options, plan.build.format)
    return BuildInputs(place, plan, resolved, replace(options, target=target)).description.key


def application_inputs(place: PlanPlace, plan: Plan, options: Options) -> tuple[str, list[str]]:
    """Return a digest of the application's directories and a key entry per lock file."""
    lock_paths = (place.application / lock.path for lock in plan.locks)
    files = [path for path in lock_paths if path.is_file()]
    folders = ""
    if plan.folders:
        folders = folder.compute_digest(
            plan.folders,
            place.application,
            without=options.output_dirs,
            is_prefiltered=options.chosen,
        )
    return folders, [f"lock {file.name} {cache.sha256_of(file)}" for file in files]


def reuse(key: str, options: Options, target: Target, reporter: Reporter) -> Built | None:
    """Copy the cached artifact for `key` to the results, or return None on a cache miss."""
    cache_entry = buildcache.find(options.root, key)
    if cache_entry is None:
        return None
    ident, path, relocatable = cache_entry
    artifact = copy_to_results(path, ident, target, options, relocatable=relocatable)
    reporter.progress(f"{ident} is unchanged: skipping the build")
    return Built(
        ident=ident,
        target=target,
        path=artifact.path,
        result=artifact.result,
        artifact=artifact,
        reused=True,
        logs=None,
    )
