"""Provide the signed package of a locked conda-forge environment.

The package is built only if it is not installed, cached or in the depot. It is always linked for
/hab, and hart/installed/relocation.py adapts it to other roots.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from builder.build_state import Session
from builder.conda.core.environment import Environment
from builder.conda.core.habitat_defaults import Defaults, MavenArchive
from builder.conda.habitat_layout import hash_file_changes
from builder.conda.lock import LOCK_NAME, write_lock
from builder.execution.builddir import BuildDirectory, claimed, lock_shared_package
from builder.execution.deps import (
    ResolvedDependencies,
    prefer_built_release,
    read_signer,
    try_install,
)
from builder.execution.faults import Fault
from builder.execution.options import Options
from builder.execution.reporter import Reporter
from builder.execution.sandbox.isolation import Isolation
from builder.inputs.describe import BuildInputs
from builder.outputs.attestations.core.component import Component
from builder.plan.folder import locate, read_folder
from builder.plan.plan_toml import read_plan
from builder.steps.assemble import check_size_limits, make_accessible, pack_tree
from hart.archive.package_format import PackageFormat
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import DEFAULT_ROOT, Root
from hart.toml import dumps
from steadlib.errors import DeniedError, TrustError, UnavailableError
from steadlib.files import walk, write_atomic

# The programs that a plan.sh can name in `fix_interpreter`.
INTERPRETERS: Final = (
    *("awk", "bash", "env", "gawk", "lua", "node", "perl", "php"),
    *("python", "python2", "python3", "ruby", "sh", "tclsh"),
)


def provide_environment(
    environment: Environment,
    origin: str,
    options: Options,
    reporter: Reporter,
    changes: Sequence[Defaults] = (),
) -> InstalledPackage:
    """Return the installed package of an environment, with `changes` applied to its files."""
    tree = InstalledTree(options.root, environment.target)
    usual_ident = environment.derive_ident(origin, hash_file_changes(changes))

    with lock_shared_package(options.root, usual_ident.name):
        ident = _choose_ident(usual_ident, tree, options, reporter)
        package = tree.find(ident)
        has_archive = (options.root.artifacts / ident.archive_name(environment.target)).exists()
        # Hosts need the archive. The temporary root of `plan test` only links to the package.
        if package and (has_archive or environment.role != "deps" or package.path.is_symlink()):
            _warn_if_yanked(package, options, reporter)
            return package
        reporter.progress(f"packaging {environment.describe()} from conda-forge as {ident}")
        with claimed(options.root, ident) as directory:
            try:
                session = _create_session(environment, ident, directory, options, reporter)
                artifact = _build_artifact(environment, session, changes)
            finally:
                directory.clean()
        return tree.install(artifact, options.keys.public, expect=ident)


def _choose_ident(usual: Ident, tree: InstalledTree, options: Options, reporter: Reporter) -> Ident:
    """Return the ident of an environment's package, and install the package if it exists.

    Hosts may trust only the build's key, and releases are immutable. If another key has signed the
    usual release, the same files therefore get the revision of this key as their release.
    """

    def obtain(ident: Ident) -> InstalledPackage | None:
        if tree.find(ident) is None:
            try_install(ident, tree, options, reporter.note)
        return tree.find(ident)

    origin = usual.origin
    # A cluster worker uses the release that its client chose.
    ident = prefer_built_release(replace(usual, release=None), options.built)
    if not ident.is_full:
        key = options.keys.latest_secret(origin).key
        ident = replace(usual, release=key.revision)
        if not options.has_release_per_key and tree.find(ident) is None:
            with suppress(TrustError):  # This machine does not know the other key.
                package = obtain(usual)
                if read_signer(package) == key if package else not options.keys.revoked(origin):
                    return usual
    obtain(ident)
    return ident


def _warn_if_yanked(package: InstalledPackage, options: Options, reporter: Reporter) -> None:
    if options.depot_url is None:
        return
    # The depot client is slow to import.
    import asyncio

    from builder.execution.channel_releases import is_yanked

    try:
        if asyncio.run(is_yanked(package, options, reporter.note_once)):
            reporter.fault(
                Fault.YANKED_PACKAGES,
                f"conda.lock pins {package.ident}, which was yanked; next: stead plan pin",
            )
    except (DeniedError, UnavailableError) as error:
        reporter.note_once(f"cannot check whether {package.ident} was yanked: {error.cause}")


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


def _build_artifact(
    environment: Environment, session: Session, changes: Sequence[Defaults]
) -> Path:
    from builder.conda import link  # py-rattler is slow to import.

    tree = session.host_paths.out
    prefix = str(Root(DEFAULT_ROOT).package(session.ident))
    with session.step("fetch"):
        files = link.download_environment(environment, session.fetch_context)
    with session.step("link"):
        work_dir = session.host_paths.tmp
        link.link_environment(
            environment, files, tree, prefix=prefix, work_dir=work_dir, changes=changes
        )
        components = [
            _add_archive(entry.archive, tree, session) for entry in changes if entry.archive
        ]
    variables = link.read_variables(tree, prefix)
    for entry in changes:
        variables |= entry.exported
    plan = replace(
        session.plan,
        environment=variables,
        interpreters=tuple(
            f"bin/{name}" for name in INTERPRETERS if (tree / "bin" / name).exists()
        ),
    )
    with session.step("package") as log:
        check_size_limits(tree, make_accessible(tree), f"package {session.ident}")
        return pack_tree(
            replace(session, plan=plan), tree, log.line, has_relocations=True, components=components
        ).path


def _add_archive(archive: MavenArchive, tree: Path, session: Session) -> Component:
    """Unpack a program into an environment, and return its entry for the SBOM."""
    from builder.source.lock_files.maven_archive import fetch_archive  # Rarely needed.
    from builder.source.unpack import unpack

    coordinates = f"{archive.group}:{archive.name}:{archive.version}"
    file = fetch_archive(coordinates, archive.sha256, session.fetch_context)
    unpack(file, tree, archive.into, name=f"{archive.name}.tar.gz")
    for path, entry in walk(tree / archive.into):  # Services copy these files as another user.
        if not entry.is_symlink():
            Path(entry.path).chmod(0o755 if entry.is_dir() or path.endswith(".sh") else 0o644)
    return Component(
        name=archive.name,
        version=archive.version,
        purl=f"pkg:maven/{archive.group}/{archive.name}@{archive.version}",
        hashes={"SHA-256": archive.sha256},
    )
