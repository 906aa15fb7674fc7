"""Generate the plans that are missing, and refresh outdated runtimes, before sources are hashed.

A *runtime*, such as Python, is a package that a build bundles. The security updates of a host do
not reach it, and unchanged sources cause no new build.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from msgspec.structs import replace

from stead.apply.packages import converted_servers
from stead.apply.packages.build_machines import HostStore
from stead.apply.packages.building import BuildJob
from stead.files.fleet_file import FleetFile
from stead.files.plan_source import parse_plan
from stead.hosts.connection import Agent
from stead.hosts.operations import ListIncludedPackages
from stead.hosts.plan_files import find_conda_lock
from stead.hosts.replies import IncludedPackage, PackageUpdate
from stead.missing_lines import MissingLine, refuse_missing_lines
from stead.plan.ring_state import RingState
from steadlib.cli.console import say
from steadlib.errors import NotFoundError, UnavailableError
from supervisor.fleet.core.owners import FLEET_FILE

JobFactory = Callable[[str], BuildJob]  # It takes the name of a service.


def generate_plan(job: BuildJob, *, sandbox: bool) -> None:
    """Write the plan of a service whose directory has none, as `stead plan init` does."""
    say(f"generating a plan for {job.service} in {job.fleet.plans[job.service].text}")
    job.open_builder((), (), sandbox=sandbox).prepare_plan()


def refresh_runtimes(
    fleet: FleetFile, state: RingState, create_job: JobFactory, *, sandbox: bool, is_dry_run: bool
) -> Iterator[str]:
    """Update the outdated runtimes and conda.lock, and yield the services that need a new build."""
    refuse_missing_lines(fleet.source, _find_plan_lines(fleet, state, create_job, sandbox=sandbox))
    for name, release in state.fleet.declaration.list_built_releases().items():
        plan = fleet.plans.get(name)
        if plan is None or (plan.is_shipped and not plan.is_included):
            continue  # A shipped plan with a lock file is updated together with Stead.
        should_rebuild = not (is_dry_run or plan.is_shipped)
        job = create_job(name)
        packages = _list_packages(job, release)
        if plan.is_shipped and _is_debian_server(fleet, packages):
            continue  # `rebuild_server` checks it.
        if _check_packages(job, packages, sandbox=sandbox, should_rebuild=should_rebuild):
            yield name


def keeps_debian_packages(job: BuildJob, release: str) -> bool:
    """Return whether a project's server gets its updates from Debian or Ubuntu.

    Its shipped plan takes the server from conda-forge, which has other libraries and patches.
    """
    return _is_debian_server(job.fleet, _list_packages(job, release))


def _is_debian_server(fleet: FleetFile, packages: list[IncludedPackage]) -> bool:
    return fleet.owner != FLEET_FILE and not any(package.conda_files for package in packages)


def rebuild_server(job: BuildJob, release: str, *, has_older_plan: bool, sandbox: bool) -> str:
    """Build a server again in its version series, and return that release, or "" if it is current.

    This does not use the shipped plan, whose lock file changes only with Stead. Raise
    UnavailableError if the server cannot be checked or built.
    """
    packages = _list_packages(job, release)
    for package in packages:
        package.has_older_plan |= has_older_plan
    updates = _check_packages(job, packages, sandbox=sandbox, should_rebuild=True)
    return updates[0].replacement if updates else ""


def _find_plan_lines(
    fleet: FleetFile, state: RingState, create_job: JobFactory, *, sandbox: bool
) -> Iterator[MissingLine]:
    """Yield the `plan` that each outdated server of a former project needs for a new build."""
    for name, release in converted_servers.list_servers(fleet, state):
        plans = fleet.plans | {name: parse_plan(release.name, fleet.directory, fleet.source)}
        job = replace(create_job(name), fleet=replace(fleet, plans=plans))
        packages = _list_packages(job, str(release))
        if not _check_packages(job, packages, sandbox=sandbox, should_rebuild=False):
            continue
        if plan := converted_servers.choose_plan(packages[0]):
            yield MissingLine(
                table=fleet.name_table(f"service.{name}"),
                line=f'plan = "{plan}"',
                reason=f"{name} is outdated, and needs a plan in place of its ident",
            )
        else:
            say(f"{name} stays outdated, because your Stead has only a plan for an older version")


def _list_packages(job: BuildJob, release: str) -> list[IncludedPackage]:
    store = job.machines.own_depot
    agent: Agent | None = None
    if isinstance(store, HostStore):
        agent = store.find_installation(release)
    if agent is None and (copy := job.machines.find_copy(release, list(job.hosts))) is not None:
        agent = copy.agent
    if agent is None:
        raise NotFoundError(
            f"release {release}",
            "is on no host that this command logs in to, so its runtimes cannot be checked",
            next=f"stead plan update, and then stead apply --rebuild {job.service}",
        )
    plan = job.fleet.plans[job.service]
    with_conda = not plan.is_shipped and find_conda_lock(plan.directory) is not None
    return agent.call(ListIncludedPackages([release], with_conda))


def _check_packages(
    job: BuildJob, packages: list[IncludedPackage], *, sandbox: bool, should_rebuild: bool
) -> list[PackageUpdate]:
    builder = job.open_builder((), (), sandbox=sandbox)
    updates = builder.check_packages(packages, should_rebuild=should_rebuild)
    for update in updates:
        if update.error:
            raise UnavailableError(update.ident, f"cannot be refreshed: {update.error}")
        say(f"{update.ident} is outdated: {update.reason}")
    return updates
