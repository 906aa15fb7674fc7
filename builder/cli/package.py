"""The `stead pkg build` and `stead pkg convert` commands.

The arguments of `stead pkg build` follow Habitat's.
"""

from __future__ import annotations

import json
import os
import shlex
import sys
import time
from collections.abc import Mapping
from contextlib import nullcontext, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

import click
from msgspec import Struct

from builder.build import Built
from builder.build import build as build_package
from builder.cli.options import DEFAULT_CHANNEL, format_path, get_first_env
from builder.execution.options import Options, parse_formats
from builder.execution.reporter import Reporter
from builder.outputs.archive import convert as convert_package
from hart import bundle
from hart.archive.package_format import PackageFormat
from hart.archive.workers import keep_freed_memory
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import Target, host_target
from steadlib.cli import declare, invocation
from steadlib.cli.console import say, show_json, show_lines
from steadlib.cli.options import json_option, keys_option, root_option
from steadlib.errors import ConflictError, UsageError
from steadlib.linux.cpus import count_cpus
from steadlib.messages import from_plain

# This exceeds the time allowed for a service to become ready and then roll back.
READY_TIMEOUT_S = 150


@declare.command(
    "pkg build",
    "Build a package from a plan",
    needs_linux=True,
    aliases=["studio build"],
    synonyms="make compile create",
)
@click.argument("context", metavar="[DIR]", default=".", type=click.Path(path_type=Path))
@root_option
@click.option(
    "--origin",
    metavar="ORIGIN",
    help="Origin to build for [default: STEAD_ORIGIN, HAB_ORIGIN, or the plan's origin].",
)
@keys_option
@click.option(
    "--release",
    metavar="DIGITS",
    help="Release timestamp, 14 digits [default: SOURCE_DATE_EPOCH, or the current time].",
)
@click.option(
    "--target",
    type=click.Choice(["x86_64-linux", "aarch64-linux"]),
    envvar=["STEAD_TARGET", "HAB_PACKAGE_TARGET"],
    help="Target platform [default: this host's platform].",
)
@click.option(
    "--if-changed",
    is_flag=True,
    help="Skip the build if all of its inputs are unchanged.",
)
@click.option(
    "--all",
    "all_",
    is_flag=True,
    help="Build all changed plans under DIR in dependency order, up to --jobs at a time.",
)
@click.option(
    "--changed-since",
    metavar="REV",
    help=(
        "With --all, build only the plans that changed since this git revision, and their "
        "dependents."
    ),
)
@click.option(
    "--fail-fast", is_flag=True, help="With --all, start no new builds after the first failure."
)
@click.option(
    "--on",
    metavar="ADDRESS",
    help="With --all, build on the Dask cluster whose scheduler is at ADDRESS.",
)
@click.option(
    "--tls-ca",
    metavar="FILE",
    help="With --on, the cluster's CA certificate [default: from the Dask configuration].",
)
@click.option("--tls-cert", metavar="FILE", help="With --on, the client certificate.")
@click.option(
    "--tls-key", metavar="FILE", help="With --on, the private key of the client certificate."
)
@click.option(
    "-u",
    "--url",
    metavar="URL",
    help="Depot that provides the dependencies [default: STEAD_DEPOT_URL or HAB_BLDR_URL].",
)
@click.option(
    "-c",
    "--channel",
    metavar="CHANNEL",
    help="Depot channel [default: STEAD_CHANNEL, HAB_BLDR_CHANNEL, or stable].",
)
@click.option(
    "--refresh-channel",
    metavar="CHANNEL",
    help=(
        "Replace Habitat's core packages with the versions of this channel, such as base-2025 "
        "[default: HAB_REFRESH_CHANNEL, or stable]."
    ),
)
@click.option(
    "-j",
    "--jobs",
    type=click.IntRange(min=1),
    help="Number of parallel jobs, passed to build steps as $jobs [default: number of CPUs].",
)
@click.option(
    "--compression",
    type=click.IntRange(0, 9),
    envvar=["STEAD_COMPRESSION", "HAB_HART_COMPRESSION_LEVEL"],
    metavar="0-9",
    help=(
        "Compression level [default: a fast level]. In Habitat format, level 6 takes eight times "
        "as long and reduces the size by a sixth."
    ),
)
@click.option(
    "--format",
    "format_",
    type=click.Choice(["habitat", "stead", "both"]),
    envvar="STEAD_PACKAGE_FORMAT",
    help=(
        "Package format. The stead format is much faster to create, but Habitat cannot install it "
        "[default: the plan's format, or both]."
    ),
)
@click.option(
    "--pass-env",
    metavar="NAME",
    multiple=True,
    help=(
        "Pass this environment variable to the build steps, for example HTTPS_PROXY. "
        "Can be repeated."
    ),
)
@click.option(
    "--no-sandbox",
    is_flag=True,
    help="Disable the sandbox, so that build steps can access your files and the network.",
)
@click.option(
    "--allow-private-sources",
    is_flag=True,
    help="Allow downloading sources from private network addresses.",
)
@click.option(
    "--results",
    type=click.Path(path_type=Path),
    default=Path("results"),
    show_default=True,
    help="Directory for the finished artifact.",
)
@click.option(
    "--load",
    is_flag=True,
    help=(
        "After the build, install the package, replace the running release and wait for the "
        "service to become ready."
    ),
)
@click.option("-v", "--verbose", is_flag=True, help="Print the output of the build steps.")
@json_option
def build(
    context: Path,
    root: str | None,
    cache_key_path: str | None,
    as_json: bool,
    verbose: bool,
    **given: Any,
) -> int:
    """Build a signed package from the plan.toml or plan.sh in DIR.

    DIR defaults to the current directory. The artifact is written to cache/artifacts under the root
    and to ./results, along with results/last_build.env. It is not installed.

    When both formats are built, the Habitat artifact goes in results and the Stead artifact goes in
    results/stead, where `stead pkg upload` finds it.

    During development, use `stead pkg build --load` to apply each change to the running service.
    """
    options = make_build_options(root, cache_key_path, given)
    workspace_options = {name: given[name] for name in ("changed_since", "fail_fast", "on")}
    tls = (given["tls_ca"], given["tls_cert"], given["tls_key"])
    if given["load"] and (given["all_"] or options.target != host_target()):
        raise UsageError(
            "--load",
            "requires a single package built for this host's platform",
            next="stead pkg build --load",
        )
    if given["all_"]:
        from builder.cli.workspace import build_all

        return build_all(
            context, options, as_json=as_json, verbose=verbose, tls=tls, **workspace_options
        )
    if any((*workspace_options.values(), *tls)):
        raise UsageError(
            "--changed-since, --fail-fast, --on and --tls-…",
            "require --all",
            next="stead pkg build --all",
        )
    keep_freed_memory()  # This tunes the memory allocator for faster compression.
    reporter = Reporter(verbose=verbose)
    built = build_package(context, options, reporter)
    if not as_json:
        show_build_result(built, options, reporter)
    if given["load"]:
        load_built(built, options, quiet=as_json)
    elif not as_json:
        reporter.note(f"next: stead pkg install {shlex.quote(format_path(built.artifact.result))}")
    if as_json:
        show_json(built.as_json())
    return 0


def default_options(results: Path) -> Options:
    """Return the build options that the environment and the defaults alone produce."""
    try:
        defaults = build.make_context("build", []).params
    except click.BadParameter as error:
        raise UsageError("environment variables", error.format_message()) from None
    return make_build_options(None, None, {**defaults, "results": results})


def make_build_options(
    root: str | None, cache_key_path: str | None, params: Mapping[str, Any]
) -> Options:
    """Create the build options from the command-line parameters and the environment."""
    stead_root = Root.choose(root, os.environ)
    channel = (
        params["channel"] or get_first_env("STEAD_CHANNEL", "HAB_BLDR_CHANNEL") or DEFAULT_CHANNEL
    )
    overrides: dict[str, Any] = {}
    if params["compression"] is not None:
        overrides["compression"] = params["compression"]
    environ = dict(os.environ)
    if refresh_channel := params.get("refresh_channel"):
        environ["HAB_REFRESH_CHANNEL"] = refresh_channel
    return Options(
        root=stead_root,
        keys=KeyCache.choose(stead_root, os.environ, cache_key_path),
        results=params["results"].absolute(),
        environ=environ,
        now_s=time.time(),  # noqa: TID251  a release is a wall-clock timestamp
        jobs=params["jobs"] or count_cpus(),
        channel=channel,
        origin=params["origin"],
        release=params["release"],
        depot_url=params["url"] or get_first_env("STEAD_DEPOT_URL", "HAB_BLDR_URL"),
        token=get_first_env("STEAD_TOKEN", "HAB_AUTH_TOKEN"),
        proxy=get_first_env("STEAD_PROXY"),
        target=Target(params["target"]) if params["target"] else host_target(),
        if_changed=params["if_changed"],
        hurry=params["load"],  # Load the service without waiting for the build's cleanup.
        allow_private=params["allow_private_sources"],
        sandbox=not params["no_sandbox"],
        pass_env=params["pass_env"],
        formats=parse_formats(params["format_"] or "both"),
        uses_plan_format=not params["format_"],
        **overrides,
    )


def show_build_result(built: Built, options: Options, reporter: Reporter) -> None:
    artifact = built.artifact
    other_sizes = "".join(
        f", {other.size} in {other.format.capitalize()} format"
        for other in artifact.extra_artifacts
    )
    root_note = (
        "installable under any root"
        if artifact.relocatable
        else f"installable only under {options.root.path}"
    )
    reporter.note(f"{built.ident}: {artifact.size} bytes{other_sizes}, {root_note}")
    show_lines([format_path(artifact.result)])


@declare.command("pkg convert", "Convert a package between the Habitat and Stead formats")
@click.argument("source", type=click.Path(path_type=Path, exists=True, dir_okay=False))
@click.argument("dest", type=click.Path(path_type=Path))
@click.option(
    "--format",
    "format_",
    type=click.Choice(["habitat", "stead"]),
    required=True,
    help="Output format.",
)
@root_option
@keys_option
@json_option
def convert(
    source: Path,
    dest: Path,
    format_: str,
    root: str | None,
    cache_key_path: str | None,
    as_json: bool,
) -> None:
    """Convert the package SOURCE to another format and write it to DEST.

    DEST can be a file or a directory. The result is signed with the latest key of the package's
    origin. It has the same files and release as SOURCE, so a depot accepts both.
    """
    out = dest / source.name if dest.is_dir() else dest
    if out.exists() and out.samefile(source):
        raise UsageError(
            str(dest),
            "is the same file as the source",
            next="choose a different destination directory",
        )
    keys = KeyCache.choose(Root.choose(root, os.environ), os.environ, cache_key_path)
    ident = convert_package(source, out, PackageFormat(format_), keys)
    if as_json:
        show_json({"ident": str(ident), "artifact": str(out), "artifact_size": out.stat().st_size})
    else:
        say(f"{ident}: converted from {source.stat().st_size} to {out.stat().st_size} bytes")
        show_lines([format_path(out.absolute())])


# --- Install and start a newly built package for `stead pkg build --load`
#
# The builder cannot import the supervisor, so this code runs the same `stead` commands that a
# user would type. The commands run in the current process.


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
