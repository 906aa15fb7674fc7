"""Provide the package of an included plan to an application that depends on it.

An included plan is a build recipe that ships with Stead, such as the one for Node.js. Its package
is built only if it is neither installed nor available from the depot. In this module, `dependency`
is the name that the application uses (`included/node/22`), and `family` is the package's name in
the application's origin (its publisher's namespace), without a version (`acme/node`). A release is
one build of a version of that package.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Final, Protocol

from builder.conda.lock import LOCK_NAME, write_lock
from builder.execution.builddir import lock_shared_package
from builder.execution.deps import install, is_revoked, try_install
from builder.execution.options import Options
from builder.plan.accepted_version import INCLUDED_ORIGIN, satisfies
from builder.plan.plan_toml import read_plan
from builder.plan.runtime_series import (
    DATABASE_PACKAGES,
    DEFAULT_SERIES,
    RUNTIME_PACKAGES,
    choose_versions,
)
from builder.plan.source import Scheme
from builder.runtimes.included import pip
from builder.runtimes.included.conda_program import add_extensions, solve_program
from builder.runtimes.included.versions import (
    PROGRAMS,
    Program,
    choose_program_version,
    find_series_on_path,
)
from builder.source import deb
from builder.source.hashes import add_missing_hashes
from builder.source.scheme import FetchContext
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL, Variant, parse_plan_name
from steadlib.errors import ConflictError, NotFoundError, UnavailableError
from steadlib.files import translate_os_errors
from steadlib.spelling import find_nearest

PLANS: Final = Path(__file__).parent / "plans"
DEB_SOURCE_TEMPLATE: Final = '[[source]]\ndeb = "%debs%"\nstrip = 0\n'
# The plan becomes part of the manifest, where `outdated.py` finds this comment.
DEBS_COMMENT: Final = "# Debian packages: "
# Maps names that users commonly try to the included plan to suggest.
PLAN_ALIASES: Final = {
    "caddy": "web-server",
    "jdk": "java",
    "mysql": "mariadb",
    "nodejs": "node",
    "openjdk": "java",
    "postgres": "postgresql",
    "valkey": "redis",
}
CONDA_PACKAGES: Final = RUNTIME_PACKAGES | DATABASE_PACKAGES
# Scripts from other directories that the steps of an included plan need.
SCRIPTS: Final = dict.fromkeys(CONDA_PACKAGES, (Path(__file__).with_name("launchers.sh"),))


class BuildFunction(Protocol):
    """A function that builds the plan in a directory and returns the package's ident."""

    def __call__(self, directory: Path, options: Options, /) -> Ident: ...


def list_included_plans() -> list[str]:
    """Return the names of the included plans."""
    return sorted(path.name for path in PLANS.iterdir() if path.is_dir())


def suggest_plan(name: str) -> str | None:
    """Suggest an included plan that provides an equivalent program or has a similar name."""
    return PLAN_ALIASES.get(name) or find_nearest(name, list_included_plans())


def provide_included_package(
    dependency: Ident,
    origin: str,
    options: Options,
    report: Callable[[str], None],
    build: BuildFunction,
    *,
    needs_pip: bool = False,
) -> Ident:
    """Resolve `included/NAME` to an installed release in the application's origin.

    If no suitable release is installed, one is taken from the depot or the artifact cache, or
    built. With `needs_pip`, a Python package that cannot import pip is skipped and a new release is
    built.
    """
    check_is_included(dependency)
    report = cache(report)  # The installed releases are examined up to three times.
    tree = InstalledTree(options.root)
    family = Ident(origin, dependency.name)
    check_name_conflict(tree, family, dependency)
    if existing := find_installed(options, family, dependency, report, needs_pip=needs_pip):
        return existing
    # Other plans in a workspace may need the same package concurrently.
    with lock_shared_package(options.root, dependency.name):
        if existing := find_installed(options, family, dependency, report, needs_pip=needs_pip):
            return existing
        try:
            return download_or_build(
                dependency, family, options, report, build, needs_pip=needs_pip
            )
        except UnavailableError as error:
            if dependency.name in BACKING_SERVICES:
                raise
            advice = (
                f"use the host's runtime instead of {dependency}: "
                "stead plan init --host-runtime, or remove it from the plan's deps"
            )
            raise UnavailableError(
                error.thing, error.cause, next="; or ".join(filter(None, (error.next, advice)))
            ) from error


def download_or_build(
    dependency: Ident,
    family: Ident,
    options: Options,
    report: Callable[[str], None],
    build: BuildFunction,
    *,
    needs_pip: bool,
) -> Ident:
    """Choose a version of an included package, then download or build it and install it.

    If no version can be chosen because apt-get or the network is unavailable, fall back to a
    version that the depot or the artifact cache has.
    """
    tree = InstalledTree(options.root)
    try:
        program = choose_version(dependency, options, report)
    except NotFoundError, UnavailableError:
        if try_install(family, tree, options, report):
            existing = find_installed(options, family, dependency, report, needs_pip=needs_pip)
            if existing:
                return existing
        raise
    if not satisfies(program.version, dependency.version):
        report(f"{dependency}: conda-forge lacks this version; using {program.version}")
    chosen = replace(dependency, version=program.version)
    try_install(replace(family, version=program.version), tree, options, report)
    if existing := find_installed(options, family, chosen, report, needs_pip=needs_pip):
        return existing
    report(f"building {dependency} (shared by all applications in origin {family.origin})")
    return build_and_install(family, program, options, report, build)


def build_and_install(
    family: Ident,
    program: Program,
    options: Options,
    report: Callable[[str], None],
    build: BuildFunction,
) -> Ident:
    """Build a new release of an included package, and install it for later builds to use."""
    tree = InstalledTree(options.root)
    ident = build_included_plan(family.name, program, family.origin, options, build)
    install([ident], tree, replace(options, depot_url=None), tree.target, report)
    return ident


@contextmanager
def prepare_included_plan(
    name: str, options: Options, report: Callable[[str], None]
) -> Iterator[Path]:
    """Yield a temporary directory from which an included plan can be built on its own."""
    if variant := parse_plan_name(name):
        name, program = POSTGRESQL, solve_postgresql(variant, options, report)
    else:
        program = choose_version(Ident(INCLUDED_ORIGIN, name), options, report)
    with write_temporary_plan(name, program, options) as plan_dir:
        yield plan_dir


def is_plan_name(name: str) -> bool:
    return name in list_included_plans() or parse_plan_name(name) is not None


def solve_postgresql(variant: Variant, options: Options, report: Callable[[str], None]) -> Program:
    context = replace(build_fetch_context(options, PLANS / POSTGRESQL), report=report)
    template = (context.plan_dir / "plan.toml").read_text("utf-8")
    version = str(variant.version or DEFAULT_SERIES[POSTGRESQL])
    held = options.held_packages
    try:
        program = solve_program(template, version, context, held, variant.extensions)
    except (ConflictError, NotFoundError) as error:
        if held:
            raise ConflictError(
                str(variant),
                f"is not available with {', '.join(held)}, which its indexes need: {error}",
                next="remove any new extension from its plan, or name a later major version",
            ) from error
        raise NotFoundError(
            str(variant),
            f"is not available: {error}",
            next="choose another major version or fewer extensions, or use an external database",
        ) from error
    assert program is not None
    return program


def check_is_included(dependency: Ident) -> None:
    """Raise NotFoundError if there is no included plan with this name."""
    if dependency.name not in list_included_plans():
        if suggestion := suggest_plan(dependency.name):
            advice = f"use {INCLUDED_ORIGIN}/{suggestion}"
        else:
            advice = f"use one of {', '.join(list_included_plans())}"
        raise NotFoundError(
            f"dependency {dependency}", "is not one of the plans included with Stead", next=advice
        )


def check_name_conflict(tree: InstalledTree, family: Ident, dependency: Ident) -> None:
    """Raise ConflictError if an application already uses the included package's name.

    For example, `included/node` is built as `acme/node`. If an application had that name, hosts
    would treat the runtime as the application's newest release and replace the application with it.
    """
    is_service = dependency.name in BACKING_SERVICES
    unrelated_packages = (
        package.ident for package in tree.list(family) if package.metadata.is_service != is_service
    )
    if conflicting := next(unrelated_packages, None):
        raise ConflictError(
            f"dependency {dependency}",
            f"would be built as {family}, which conflicts with the unrelated package {conflicting}",
            next=(
                "rebuild that application under another name, then run: "
                f"stead pkg uninstall {conflicting}"
            ),
        )


def find_installed(
    options: Options,
    family: Ident,
    dependency: Ident,
    report: Callable[[str], None],
    *,
    needs_pip: bool,
) -> Ident | None:
    """Return and name the newest installed release that matches and may still be used."""
    for package in reversed(InstalledTree(options.root).list(family)):
        if is_revoked(package, options.keys):
            continue
        if not satisfies(str(package.ident.version), dependency.version):
            continue
        if needs_pip and not pip.is_in_package(package.path):
            continue
        if is_yanked(package.ident, options, report):
            report(f"not using the installed {package.ident}, which was yanked")
            continue
        report(f"{dependency.family}: using the installed {package.ident}")
        return package.ident
    return None


def is_yanked(ident: Ident, options: Options, report: Callable[[str], None]) -> bool:
    if options.depot_url is None:
        return False
    # The depot client is slow to import, and many builds do not need it.
    import asyncio

    from builder.execution.channel_releases import open_depot

    async def query() -> bool:
        async with open_depot(options, report) as depot:
            record = await depot.package(ident, target=options.target)
        return record is not None and bool(record.yanked)

    try:
        return asyncio.run(query())
    except UnavailableError as error:
        report(f"cannot check whether {ident} was yanked: {error.cause}")
        return False


def choose_version(dependency: Ident, options: Options, report: Callable[[str], None]) -> Program:
    """Choose the version in which to build an included plan.

    A plan takes its version from conda-forge, or, if it is in PROGRAMS, from this host or a package
    index. Other plans have a fixed version.
    """
    context = build_fetch_context(options, PLANS / dependency.name)
    template = (context.plan_dir / "plan.toml").read_text("utf-8")
    requirement = choose_conda_versions(dependency, context)
    if program := solve_program(template, requirement, replace(context, report=report)):
        return program
    if dependency.name in PROGRAMS:
        # This can take up to a minute with apt.
        report(f"{dependency}: looking for a matching version on this host and in package indexes")
        return choose_program_version(dependency, context)
    plan = read_plan(template, thing=f"{dependency}")
    if not satisfies(plan.version, dependency.version):
        raise NotFoundError(
            f"dependency {dependency}",
            f"is not available: Stead includes version {plan.version}",
            next=f"use {dependency.family}",
        )
    return Program(version=plan.version)


def choose_conda_versions(dependency: Ident, context: FetchContext) -> str | None:
    """Return the versions to request from conda-forge, in order of preference."""
    requirement = choose_versions(CONDA_PACKAGES.get(dependency.name, ""), dependency.version)
    if series := find_series_on_path(dependency, context):
        requirement = ",".join(dict.fromkeys(f"{series},{requirement}".split(",")))
    return requirement


def build_fetch_context(options: Options, directory: Path) -> FetchContext:
    return FetchContext(
        plan_dir=directory,
        cache=options.root.sources,
        environ=options.environ,
        allow_private=options.allow_private,
        target=options.target,
    )


def build_included_plan(
    name: str, program: Program, origin: str, options: Options, build: BuildFunction
) -> Ident:
    """Build an included plan for an origin.

    The artifact is kept in the cache and is not added to the application's build results.
    """
    with write_temporary_plan(name, program, options) as plan_dir:
        build_options = replace(
            options,
            origin=origin,
            release=None,
            results=plan_dir.parent / "results",
            environ={
                key: value for key, value in options.environ.items() if key != "SOURCE_DATE_EPOCH"
            },
            # These settings describe the application's own build, so they are reset.
            built=(),
            chosen=False,
            if_changed=False,
            pass_env=(),
        )
        return build(plan_dir, build_options)


@contextmanager
def write_temporary_plan(name: str, program: Program, options: Options) -> Iterator[Path]:
    """Yield a temporary copy of an included plan with its version and checksums filled in."""
    with tempfile.TemporaryDirectory(prefix="stead-plan-") as directory:
        plan_dir = Path(directory, name)
        with translate_os_errors(plan_dir):
            shutil.copytree(PLANS / name, plan_dir)
            for script in SCRIPTS.get(name, ()):
                shutil.copy(script, plan_dir)
            file = plan_dir / "plan.toml"
        text = render_plan(name, program, options)
        text, _ = add_missing_hashes(
            text,
            read_plan(text, thing=str(file)),
            build_fetch_context(options, plan_dir),
            thing=str(file),
        )
        with translate_os_errors(plan_dir):
            file.write_text(text, "utf-8")
        if program.environment:
            write_lock(plan_dir / LOCK_NAME, [program.environment])
        yield plan_dir


def render_plan(name: str, program: Program, options: Options) -> str:
    """Return the text of an included plan, with comments that list its Debian packages."""
    file = PLANS / name / "plan.toml"
    text = file.read_text("utf-8")
    if name in DATABASE_PACKAGES and program.environment is None:
        text = file.with_name("debian.toml").read_text("utf-8") + text[text.index("\n[service]") :]
    text = fill_placeholders(text, program)
    for source in read_plan(text, thing=str(file)).sources:
        for pin in source.pins:
            if pin.scheme is Scheme.DEB:
                packages = deb.list_packages(pin, build_fetch_context(options, file.parent))
                text = f"{DEBS_COMMENT}{' '.join(map(str, packages))}\n{text}"
    return text


def fill_placeholders(text: str, program: Program) -> str:
    """Substitute the placeholders in the text of a plan.

    The `deb` source is removed if the program needs no Debian packages.
    """
    if not program.extra_debs:
        text = text.replace(DEB_SOURCE_TEMPLATE, "")
    text = add_extensions(text, program.extensions)
    placeholders = {
        "extensions": " ".join(sorted(program.extensions)),
        "version": program.version,
        "program": program.executable,
        "debs": program.extra_debs,
    }
    for name, value in placeholders.items():
        text = text.replace(f"%{name}%", value)
    return text
