"""Provide the signed package of a locked conda-forge environment.

The package is built only if it is not installed, cached or in the depot. It is always linked for
/hab, and hart/installed/relocation.py adapts it to other roots.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.conda.core.environment import Environment
from builder.conda.lock import LOCK_NAME, write_lock
from builder.execution.builddir import BuildDirectory, claimed, lock_shared_package
from builder.execution.deps import ResolvedDependencies, is_revoked, try_install
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.execution.sandbox.isolation import Isolation
from builder.inputs.describe import BuildInputs
from builder.plan.folder import locate, read_folder
from builder.plan.plan_toml import read_plan
from builder.steps.assemble import check_size_limits, make_accessible, pack_tree
from hart.archive.package_format import PackageFormat
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import DEFAULT_ROOT, Root
from hart.toml import dumps
from steadlib.files import write_atomic

# The programs that a plan.sh can name in `fix_interpreter`.
INTERPRETERS: Final = (
    *("awk", "bash", "env", "gawk", "lua", "node", "perl", "php"),
    *("python", "python2", "python3", "ruby", "sh", "tclsh"),
)


def provide_environment(
    environment: Environment, origin: str, options: Options, reporter: Reporter
) -> InstalledPackage:
    """Return the installed package of an environment."""
    tree = InstalledTree(options.root, environment.target)

    def find_installed() -> InstalledPackage | None:
        package = tree.find(choose_ident(environment, origin, options))
        return package if package and not is_revoked(package, options.keys) else None

    if package := find_installed():
        return package
    ident = choose_ident(environment, origin, options)
    with lock_shared_package(options.root, ident.name):
        if not find_installed():
            try_install(ident, tree, options, reporter.note)
        if package := find_installed():
            return package
        # The depot may just have reported a revocation, which changes the ident.
        ident = choose_ident(environment, origin, options)
        reporter.note(f"packaging {environment.describe()} from conda-forge as {ident}")
        with claimed(options.root, ident) as directory:
            try:
                session = _create_session(environment, ident, directory, options, reporter)
                artifact = _build_artifact(environment, session)
            finally:
                directory.clean()
        return tree.install(artifact, options.keys.public, expect=ident)


def choose_ident(environment: Environment, origin: str, options: Options) -> Ident:
    """Return the ident of an environment's package.

    Releases are immutable, so each revocation of a key requires a new release of the same files.
    """
    ident = environment.derive_ident(origin)
    for built in options.built:  # A cluster worker uses the release that its client chose.
        if built.satisfies(replace(ident, release=None)):
            return built
    if options.has_release_per_key or options.keys.revoked(origin):
        return replace(ident, release=options.keys.latest_secret(origin).key.revision)
    return ident


def _create_session(
    environment: Environment,
    ident: Ident,
    directory: BuildDirectory,
    options: Options,
    reporter: Reporter,
) -> Session:
    """Write a plan without steps, which the package's manifest and provenance record."""
    licenses = {package.license for package in environment.requested_packages}
    package_table = {
        "origin": ident.origin,
        "name": ident.name,
        "version": ident.version,
        "description": f"{environment.describe()}, from conda-forge",
        "license": sorted(licenses - {""}),
    }
    text = dumps({"package": package_table})
    write_atomic(directory.support_dir / "plan.toml", text.encode(), durable=False)
    write_lock(directory.support_dir / LOCK_NAME, [environment])
    place = locate(directory.support_dir, environment.target)
    plan = read_plan(text, thing=str(place.file))
    options = replace(options, target=environment.target, results=directory.work / "results")
    if environment.role == "build_deps":  # Compilers are large, and no host downloads them.
        options = replace(options, formats=(PackageFormat.STEAD,), compression=1)
    dependencies = ResolvedDependencies(build=(), run=(), build_closure=(), run_closure=())
    return Session(
        plan=plan,
        plan_text=text,
        plan_files=read_folder(place.directory, schema_file=plan.schema_file),
        plan_location=place,
        ident=ident,
        target=environment.target,
        directory=directory,
        dependencies=dependencies,
        signing_key=options.keys.latest_secret(ident.origin),
        options=options,
        reporter=reporter,
        inputs=BuildInputs(place, plan, dependencies, options),
        isolation=Isolation(sandbox="", network=False, reason="the build runs no steps"),
    )


def _build_artifact(environment: Environment, session: Session) -> Path:
    from builder.conda import link  # py-rattler is slow to import.

    tree = session.host_paths.out
    prefix = str(Root(DEFAULT_ROOT).package(session.ident))
    with session.step("fetch"):
        files = link.download_environment(environment, session.fetch_context)
    with session.step("link"):
        work_dir = session.host_paths.tmp
        link.link_environment(environment, files, tree, prefix=prefix, work_dir=work_dir)
    plan = replace(
        session.plan,
        environment=link.read_variables(tree, prefix),
        interpreters=tuple(
            f"bin/{name}" for name in INTERPRETERS if (tree / "bin" / name).exists()
        ),
    )
    with session.step("package") as log:
        check_size_limits(tree, make_accessible(tree), f"package {session.ident}")
        return pack_tree(replace(session, plan=plan), tree, log.line, has_relocations=True).path
