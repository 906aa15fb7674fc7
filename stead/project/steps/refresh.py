"""Find a project's outdated runtimes and database servers, and replace them.

These packages are built from the plans that Stead includes, or from conda.lock. They bundle their
programs and libraries, which the security updates of a host therefore do not reach.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.redis_durability import DURABLE_KEY, REDIS, accepts_lost_writes
from hart.version import ident_key
from stead.hosts import install, running_jobs
from stead.hosts.build import Builder
from stead.hosts.operations import ListIncludedPackages
from stead.hosts.plan_files import find_conda_lock
from stead.hosts.replies import IncludedPackage, PackageUpdate
from stead.hosts.update_check import format_package, get_last_check_path, list_update_warnings
from stead.missing_lines import MissingLine
from stead.project import job_scopes
from stead.project.agent_protocol.operations import (
    DescribePackage,
    GetInventory,
)
from stead.project.hosts import Hosts
from stead.project.steps import connect, packages, settings
from stead.project.steps.backing_services import READY_TIMEOUT_S, switch_release
from stead.project.steps.build import open_builder
from steadlib.cli.console import say, warn
from steadlib.errors import SteadError
from supervisor.model.messages.service import LoadOptions, LoadService


def list_included_packages(hosts: Hosts) -> list[IncludedPackage]:
    """Return the included packages that the application and its backing services run."""
    host, service = hosts.data_host, hosts.project.service
    rows = (host.services.get(name) for name in (service, *list_server_names(hosts)))
    releases = [row.release for row in rows if row is not None and row.release]
    with_conda = find_conda_lock(hosts.project_dir) is not None
    return host.call(ListIncludedPackages(releases, with_conda)) if releases else []


def list_server_names(hosts: Hosts) -> list[str]:
    return [f"{hosts.project.service}-{kind}" for kind in BACKING_SERVICES]


def rebuild_outdated(hosts: Hosts, builder: Builder) -> list[PackageUpdate]:
    """Rebuild the outdated packages. The next build of the application uses its new runtime."""
    for host in hosts.configured:
        with suppress(SteadError):  # A new host has no supervisor yet.
            host.refresh_services()
    included, lossy_release = list_included_packages(hosts), find_lossy_redis(hosts)
    for package in included:
        package.has_older_plan |= package.ident == lossy_release
    updates = builder.check_packages(included, should_rebuild=True)
    get_last_check_path(hosts.project.service).unlink(missing_ok=True)
    for update in updates:
        if update.error:
            warn(f"{format_package(update.ident)} cannot be refreshed: {update.error}")
    if not updates:
        say("the runtimes and databases are up to date")
    return [update for update in updates if update.replacement]


def find_lossy_redis(hosts: Hosts) -> str:
    """Return the release of a Redis that loses writes without the user's consent, or ""."""
    host, name = hosts.data_host, f"{hosts.project.service}-{REDIS}"
    row = host.services.get(name)
    if (
        not row
        or not row.release
        or DURABLE_KEY in host.call(DescribePackage(row.release)).defaults
    ):
        return ""
    config = settings.read_applied_config(host, f"{name}.default")
    return "" if accepts_lost_writes(config) else row.release


def find_durability_lines(hosts: Hosts, updates: Sequence[PackageUpdate]) -> Iterator[MissingLine]:
    """Yield the decision that such a Redis needs, unless one of the updates replaces it."""
    release, name = find_lossy_redis(hosts), f"{hosts.project.service}-{REDIS}"
    if release and all(update.ident != release for update in updates):
        yield MissingLine(
            line="",
            reason=f"{name} loses its latest writes in a crash, and the fix restarts it once",
            alternative=f"run {hosts.project.format_command('up')} --refresh (or, to keep it as it "
            f"is, run on {hosts.data_host.label}: sudo stead config apply {name} "
            f"{DURABLE_KEY}=false)",
        )


def list_server_releases(hosts: Hosts, updates: Sequence[PackageUpdate]) -> dict[str, str]:
    """Return the new release of each backing service that has been rebuilt."""
    replacements = {update.ident: update.replacement for update in updates}
    return {
        name: replacements[str(row.release)]
        for name, row in hosts.data_host.services.items()
        if name in list_server_names(hosts) and row.release in replacements
    }


def plan_restarts(hosts: Hosts, updates: Sequence[PackageUpdate]) -> list[str]:
    return [
        f"restart {name} on {hosts.data_host.label}, which closes its connections"
        for name in list_server_releases(hosts, updates)
    ]


def restart_servers(hosts: Hosts, builder: Builder, updates: Sequence[PackageUpdate]) -> None:
    """Restart each backing service that has been rebuilt, with its new release."""
    for name, release in list_server_releases(hosts, updates).items():
        restart_server(hosts, builder, name, release)


def restart_server(hosts: Hosts, builder: Builder, name: str, release: str) -> None:
    host = hosts.data_host
    packages.copy_from_builder(hosts, builder, release, [host])
    family = Ident.parse(release).family
    # A service that is loaded again starts the newest installed release.
    installed = map(Ident.parse, host.call(GetInventory()).installed)
    newest = max((ident for ident in installed if ident.family == family), key=ident_key)
    running_jobs.finish(job_scopes.select_project(hosts))
    host.say(f"restarting {name} with {format_package(release)}")
    if str(newest) == release:
        options = LoadOptions(name=name)
        host.send(LoadService(str(family), options, force=True, wait_s=READY_TIMEOUT_S))
    else:
        switch_release(host, name, release)
    host.refresh_services()


def list_outdated_warnings(hosts: Hosts) -> list[str]:
    """Return a warning for each package that is outdated or could not be checked."""
    return list_update_warnings(
        hosts.project.service,
        hosts.project.format_command("up"),
        lambda: list_included_packages(hosts),
        lambda included: connect_to_builder(hosts).check_packages(included, should_rebuild=False),
    )


def connect_to_builder(hosts: Hosts) -> Builder:
    surveys = install.survey_hosts([host.ssh for host in hosts.configured])
    return open_builder(hosts, connect.connect_builder(hosts, surveys))
