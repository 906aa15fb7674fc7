"""Stop a fleet's SSH hosts, or remove Stead and all data from them.

A *survey* inspects each host first, and stops the command if a host belongs to another ring or also
runs a project. To *purge* a host is to delete Stead and its data instead of only stopping it. A
host is named by its *entry* in [hosts].
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Final

from hart.root import DEFAULT_ROOT
from stead.hosts import running_jobs
from stead.hosts.fleet_operations import ListPurgedData, PurgeHost, StopHost
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.killed_processes import KillReport
from stead.hosts.running_jobs import Scope
from stead.targets.ssh import setup_rules
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.cli.live_line import show_still_running
from steadlib.errors import ErrorCode, SteadError, StorageError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.fleet.messages import GetFleet
from supervisor.model.backups.backup_state import (
    CREDENTIALS_FILE,
    HOST_KEY_FILE,
    KEY_FILE,
    SSH_KEY_FILE,
)
from supervisor.model.lifecycle.order import stop_order
from supervisor.model.messages.service import StopJob
from supervisor.model.messages.supervisor import BeginShutdown
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.project_paths import PROJECTS_DIR

# This deletes what builds on a host have left in the login user's state directory. Other people
# share that directory's parent, but Stead is gone from the host by then.
DELETE_BUILDS_SCRIPT: Final = """
state=${XDG_STATE_HOME:-$HOME/.local/state}
[ -d "$state/stead/people" ] || exit 0
chmod -R u+w "$state/stead/people"
rm -rf --one-file-system "$state/stead/people"
rmdir -p "$state/stead" 2>/dev/null || true
"""
BUNDLED_SERVICES: Final = (WEB_SERVER, NETWORK_SERVICE)
# These are the rendered files, the keys of certificates and the access to `backup-to`, all of which
# a supervisor writes again. The arguments name the services. Without any, it cleans all of them.
DELETE_SECRETS_SCRIPT: Final = f"""
[ $# -gt 0 ] || set -- $(ls /hab/svc 2>/dev/null)
for service; do
    for private in "/hab/service-data/$service" "{PROJECTS_DIR}/$service"; do
        cd "$private" 2>/dev/null || continue
        rm -rf {KEY_FILE} {CREDENTIALS_FILE} {SSH_KEY_FILE} database.password spool || exit
    done
    cd "/hab/svc/$service" 2>/dev/null || continue
    rm -rf --one-file-system config config_install files hooks run || exit
    [ -d data/certificates ] || continue
    find data/certificates -mindepth 2 -maxdepth 2 -name privkey.pem -delete || exit
done
"""
# This deletes the named services' files, except for backups, and prints what it could not delete.
DELETE_DATA_SCRIPT: Final = f"""
for service; do
    private=/hab/service-data/$service
    [ ! -e "$private/{HOST_KEY_FILE}" ] || private=
    for path in "/hab/svc/$service" "/hab/scratch/$service" "{PROJECTS_DIR}/$service" $private; do
        rm -rf --one-file-system "$path" 2>/dev/null || echo "$path"
    done
done
"""
LIST_BACKUPS_SCRIPT: Final = f"""
for private in /hab/service-data/*; do
    [ ! -e "$private/{HOST_KEY_FILE}" ] || echo "$private"
done
"""
# An empty file keeps the name of each key, so that the host can return only to the same ring.
ERASE_RING_KEYS_SCRIPT: Final = """
cd /hab/cache/keys || exit 0
for file in *.sym.key *.sym.key.removed; do
    [ -e "$file" ] || continue
    : >"${file%.removed}.removed"
    rm -f "${file%.removed}"
done
"""


def survey_hosts(connections: Connections, entries: Sequence[str]) -> dict[str, HostSurvey]:
    """Return the reachable hosts that have Stead. Raise an error if one has other owners."""
    surveys: dict[str, HostSurvey] = {}

    def inspect(entry: str) -> None:
        surveys[entry] = connections.survey(entry)

    connections.try_each(inspect, entries)
    surveys = {
        entry: surveys[entry]
        for entry in entries
        if entry in surveys and surveys[entry].system.stead_release
    }
    setup_rules.check_versions(surveys)
    setup_rules.check_membership(connections.fleet.name, surveys)

    def check(entry: str) -> None:
        connections.open_agent(entry).call(StopHost(dry_run=True))

    map_concurrently(surveys, check)
    return surveys


def describe(connections: Connections, surveys: dict[str, HostSurvey], *, purge: bool) -> list[str]:
    lines = []
    for entry, survey in surveys.items():
        services = summarize_names(survey.system.services) or "the supervisor"
        host = connections.introduce(entry)
        if purge:
            lines.append(
                f"{host}: stop {services}; delete Stead and all data, backups, logs and secrets"
            )
        else:
            lines.append(f"{host}: stop {services}; keep all data")
        if purge and survey.has_own_depot:
            lines.append(f"{host}: delete the depot, with its channels and all uploaded releases")
        if purge:
            lines += [f"{host}: delete {path}" for path in _list_purged_data(connections, entry)]
    return lines


def _list_purged_data(connections: Connections, entry: str) -> list[str]:
    try:
        return connections.open_agent(entry).call(ListPurgedData())
    except SteadError as error:
        if error.error_code != ErrorCode.UNKNOWN_COMMAND:
            raise
        return [str(DEFAULT_ROOT)]  # Stead 0.5.0 cannot list what is in it.


def select_jobs(connections: Connections, entries: Iterable[str], wait_s: float) -> Scope:
    """Return all services of the hosts whose supervisors respond.

    Raise UnavailableError if another host may be running services, unless `wait_s` is 0.
    """
    services: dict[HostConnection, list[str]] = {}

    def read_services(entry: str) -> None:
        try:
            host = connections.open_agent(entry)
            host.refresh_services()
        except UnavailableError as error:
            if wait_s and connections.survey(entry).may_run_services:
                raise UnavailableError(
                    entry,
                    f"may be running services, but cannot be asked about them: {error.describe()}",
                    next="repeat the command when its supervisor responds, or pass --wait 0 to "
                    "interrupt their work",
                    error_code=ErrorCode.WORK_UNFINISHED,
                ) from error
        else:
            services[host] = list(host.services)

    map_concurrently(entries, read_services)
    return Scope(services, wait_s)


def end_jobs(scope: Scope) -> None:
    """Wait for the running jobs, or interrupt them. A host unloads no service that has one."""
    running_jobs.finish(scope)
    if scope.wait_s:
        return
    hosts = {host.label: host for host in scope.services}
    for job in running_jobs.read_running(scope):
        try:
            hosts[job.host].send(StopJob(name=job.service, process=job.process))
        except SteadError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:  # Stead 0.5.0 does not wait.
                raise


def stop_clients(hosts: Collection[HostConnection], *, may_interrupt: bool) -> None:
    """Stop each service on all hosts before the services that it needs to finish its work.

    The services that are needed to the end stop with their hosts. If a host cannot keep the order,
    raise an error, unless the user has allowed the command to interrupt work.
    """
    if len(hosts) <= 1:
        return  # A supervisor keeps this order on its own host.
    specs: dict[str, ServiceSpec] = {}

    @contextmanager
    def require_order(host: HostConnection) -> Iterator[None]:
        try:
            yield
        except SteadError as error:
            if not may_interrupt:
                raise UnavailableError(
                    host.label,
                    f"cannot stop its services before their databases: {error.describe()}",
                    next="upgrade or repair it with stead apply, or interrupt work with --wait 0",
                ) from error

    def read_specs(host: HostConnection) -> None:
        with require_order(host):
            host.send(BeginShutdown(services=[], dry_run=True))  # Stead 0.5.0 refuses this.
            declared = host.send(GetFleet()).declaration.services
            specs.update({name: service.parse() for name, service in declared.items()})

    def stop(names: list[str], host: HostConnection) -> None:
        if host.services.keys().isdisjoint(names):
            return
        with require_order(host):
            host.send(BeginShutdown(services=names))

    map_concurrently(hosts, read_specs)
    with show_still_running("the teardown"):
        for names in stop_order(specs)[:-1]:
            map_concurrently(hosts, partial(stop, names))


def delete_service_secrets(host: HostConnection, services: Collection[str]) -> None:
    """Delete the rendered files of those of the services that a running host has unloaded."""
    host.refresh_services()
    if unloaded := sorted(set(services) - host.services.keys()):
        host.ssh.run(DELETE_SECRETS_SCRIPT, *unloaded)


def delete_service_data(host: HostConnection, services: Collection[str]) -> list[str]:
    """Delete the files of services that do not run, and return the paths that remain."""
    return host.ssh.run(DELETE_DATA_SCRIPT, *services).split()


def list_service_backups(host: HostConnection) -> list[str]:
    """Return the directories in which a host keeps its own backups."""
    return host.ssh.run(LIST_BACKUPS_SCRIPT).split()


def stop_hosts(
    connections: Connections,
    entries: Sequence[str],
    *,
    purge: bool,
    leaves_ring: bool = False,
    kills: KillReport | None = None,
) -> None:
    """Stop the locked hosts at the same time. A failure is recorded in `connections`.

    `kills` is the report of a command that has already stopped some services.
    """
    report = kills or KillReport()

    def stop(entry: str) -> None:
        host = connections.open_agent(entry)
        host.call(StopHost())
        report.add_host(host)  # A purge deletes the journal.
        if not purge:
            if leaves_ring:
                host.ssh.run(ERASE_RING_KEYS_SCRIPT)
                host.ssh.run(DELETE_SECRETS_SCRIPT)
            host.say("stopped")
        elif remaining := host.call(PurgeHost()):
            raise StorageError(
                host.shown_name,
                f"still has {summarize_names(remaining)}",
                next="delete these by hand; Stead deletes neither mounts nor the files of others",
            )
        else:
            host.ssh.run(DELETE_BUILDS_SCRIPT, as_root=False)
            host.say("deleted Stead and all data")

    with show_still_running("the teardown"):
        connections.try_each(stop, entries)
