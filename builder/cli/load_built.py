"""Install and start a newly built package for `stead pkg build --load`.

The builder cannot import the supervisor, so this module runs the same `stead` commands that a user
would type. The commands run in the current process.
"""

from __future__ import annotations

import json
import sys
from contextlib import nullcontext, redirect_stdout
from io import StringIO
from pathlib import Path

from msgspec import Struct

from builder.build import Built
from builder.execution.options import Options
from hart import bundle
from hart.archive.package_format import PackageFormat
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from steadlib.cli import invocation
from steadlib.errors import ConflictError
from steadlib.messages import from_plain

# This exceeds the time allowed for a service to become ready and then roll back.
READY_TIMEOUT_S = 150


class NextInstance(Struct):
    """The new instance of a service, which runs next to the old one during an update."""

    release: str | None = None


class ServiceStatus(Struct):
    """The fields of `stead svc status --json` that identify the running release."""

    service: str
    group: str | None
    release: str | None
    strategy: str | None
    next: NextInstance | None = None


def load_built(build_result: Built, options: Options, *, quiet: bool) -> None:
    """Install the package, switch the service to it and wait until it is ready.

    If `quiet` is true, print nothing to stdout. Raise ConflictError if a newer release is
    installed, because the service would start that release instead, or if the service is updated
    through rollouts.
    """
    family = build_result.ident.family  # The origin and name, without a version.
    root = options.root
    with redirect_stdout(sys.stderr) if quiet else nullcontext():
        run_stead(
            "pkg",
            "install",
            str(choose_fastest_artifact(build_result)),
            "--root",
            str(root.path),
            "--cache-key-path",
            str(options.keys.path),
        )
        newest = InstalledTree(root).find(family)
        if newest is not None and newest.ident != build_result.ident:
            raise ConflictError(
                f"package {family}",
                f"the installed release {newest.ident} is newer than {build_result.ident}",
                next=(
                    f"stead pkg uninstall {newest.ident}, or stead svc load {build_result.ident} "
                    "--force"
                ),
            )
        run_stead(
            "svc",
            "load",
            str(family),
            "--force",
            f"--wait={READY_TIMEOUT_S}",
            "--root",
            str(root.path),
        )
        with redirect_stdout(StringIO()) as output:
            run_stead("svc", "status", family.name, "--root", str(root.path), "--json")
    services = from_plain(
        json.loads(output.getvalue()), list[ServiceStatus], thing=f"the status of {family.name}"
    )
    members = read_bundle_members(InstalledTree(root).get(build_result.ident))
    for service in services:
        if not members:
            require_release(service, build_result.ident)
        elif service.service in members and service.release is not None:
            require_release(service, members[service.service])


def read_bundle_members(package: InstalledPackage) -> dict[str, Ident]:
    """Return the package of each service in a bundle, or nothing if `package` is not a bundle."""
    if package.metadata.bundle is None or package.metadata.is_service:
        return {}
    tables = bundle.parse(package.metadata.bundle, thing=f"bundle.toml of {package.ident}")
    return {name: Ident.parse(str(table["ident"])) for name, table in tables.items()}


def require_release(service: ServiceStatus, expected: Ident) -> None:
    """Raise ConflictError unless the service runs a release that matches `expected`."""
    # The new instance may be running alongside the old instance, which keeps serving for a few more
    # seconds.
    releases = (service.release, service.next.release if service.next else None)
    if not any(release and Ident.parse(release).satisfies(expected) for release in releases):
        raise ConflictError(
            f"service {service.service}",
            f"is still running {service.release} because its update strategy is {service.strategy}",
            next=f"stead rollout start {service.group} --release {expected}",
        )


def choose_fastest_artifact(built: Built) -> Path:
    """Return the artifact to install, preferring Stead's format because it is faster."""
    for other in built.artifact.extra_artifacts:
        if other.format is PackageFormat.STEAD:
            return other.result
    return built.artifact.result


def run_stead(*arguments: str) -> None:
    """Run a nested `stead` command, and exit with its exit code if it fails."""
    if exit_code := invocation.run_nested(list(arguments)):
        sys.exit(exit_code)
