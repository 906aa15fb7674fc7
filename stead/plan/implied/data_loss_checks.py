"""Find the lines that a fleet file needs so that its services lose no data.

A `MissingLine` refuses the file until the user adds that line, or takes its alternative. There are
three cases:

- A service's files have vanished from a host (`emptied_on`), so it would refuse to start again.
- A service would keep different data on each of its hosts, because nothing replicates it.
- A service cannot keep its data on a *share*, or cannot take it there or back with this edit.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence

from hart.runtime.database_url import URL_BIND
from hart.runtime.local_files import SQLITE_FILE, describe_split, select_used_paths
from stead.missing_lines import MissingLine
from stead.plan.data_and_backups import list_services_with_data, name_package
from stead.plan.implied.inputs import Inputs
from stead.plan.placement import place_services
from stead.plan.shared_data import choose_share, find_declared_share
from steadlib.listing import summarize_names
from supervisor.certificates.core.documents import list_restricted_domains
from supervisor.fleet.core.data_start_rules import DATA_SERVERS, HOST_BOUND_PACKAGES
from supervisor.fleet.core.owners import FLEET_FILE, name_application
from supervisor.model.spec.spec import Topology


def find_data_lines(inputs: Inputs) -> Iterator[MissingLine]:
    yield from _find_split_data(inputs)
    yield from _find_emptied_data(inputs)
    for name in sorted(inputs.fleet.services):
        if problem := _check_sharing(inputs, name) or _check_share_edit(inputs, name):
            yield problem


def _find_emptied_data(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each running service that a restart would take down."""
    fleet = inputs.fleet
    for status in inputs.state.fleet.data:
        name, service = status.service, fleet.services.get(status.service)
        if not status.emptied_on or service is None or service.data.is_disposable:
            continue
        hosts, is_project = status.emptied_on, fleet.owner != FLEET_FILE
        if not inputs.hosts[name].isdisjoint(status.holders):  # No data moves from a leaving host.
            staying = inputs.state.name_members(inputs.hosts[name])
            hosts = [host for host in hosts if host in staying]
        if not hosts or name in fleet.restored_services:
            continue
        restoring = "run stead restore ID with an earlier backup" if is_project else "restore them"
        # The keys of stead.toml concern only the application.
        has_keys = not is_project or name == name_application(fleet.owner)
        yield MissingLine(
            table=fleet.name_table(f"service.{name}"),
            line="disposable-data = true" if has_keys else "",
            reason=f"{name} has lost or deleted its files on {summarize_names(hosts)}",
            alternative=f"{restoring}, or run stead --on {hosts[0]} svc accept-data {name}",
        )


def _find_split_data(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each service that would keep different data on each of its hosts."""
    fleet = inputs.fleet
    for name in list_services_with_data(fleet, inputs.state, inputs.needs):
        count, package = _count_hosts(inputs, name), name_package(fleet, name)
        if count < 2 or fleet.services[name].data.is_separate or _may_replicate(inputs, name):
            continue
        if choose_share(fleet, name) or find_declared_share(inputs.state, name):
            continue
        paths = _list_used_files(inputs, name)
        alternative = "store the data in a database server or an object store"
        if package == "postgresql":
            alternative = 'replicate it with topology = "leader"'
        elif package in DATA_SERVERS:
            alternative = "set disposable-data = true if it is only a cache"
        elif not paths and not _is_growing(inputs, name):
            continue  # Files that the package does not declare may only be a cache.
        elif not paths and fleet.owner != FLEET_FILE:
            continue  # A project's command has found no files on the hosts.
        elif not any(map(SQLITE_FILE.search, paths)):
            alternative = (
                'set shared-data = "/MOUNT/POINT" if its hosts share storage such as NFS, or '
                + alternative
            )
        alternative = f"give it a role with one host, or {alternative}"
        yield MissingLine(
            table=fleet.name_table(f"service.{name}"),
            line="separate-data = true",
            reason=f"{name} {describe_split(paths or ['its data directory'], count)}",
            alternative=alternative if fleet.owner == FLEET_FILE else _advise_project(paths),
        )


def _list_used_files(inputs: Inputs, name: str) -> list[str]:
    """Return a package's data paths, without the SQLite files that DATABASE_URL replaces."""
    fleet = inputs.fleet
    binds = (bind for bind in fleet.services[name].spec.binds if bind.name == URL_BIND)
    servers = {bind.group.partition(".")[0] for bind in binds}.intersection(fleet.services)
    paths = inputs.needs[name].local_files if name in inputs.needs else ()
    return select_used_paths(paths, [name_package(fleet, server) for server in servers])


def _advise_project(paths: Sequence[str]) -> str:
    """Return what a project can do instead of keeping other files on each host."""
    if any(map(SQLITE_FILE.search, paths)):
        return "use only one host, or switch to PostgreSQL: stead up --database postgresql"
    return (
        "use only one host, set disposable-data = true if the files are only a cache, or store "
        "them in a database server or an object store"
    )


def _check_sharing(inputs: Inputs, name: str) -> MissingLine | None:
    """Return why a service cannot keep its data on the share that its file names."""
    fleet, spec = inputs.fleet, inputs.fleet.services[name].spec
    if choose_share(fleet, name) is None:
        return None
    paths = inputs.needs[name].local_files if name in inputs.needs else ()
    if name_package(fleet, name) in (*DATA_SERVERS, *HOST_BOUND_PACKAGES):
        reason = f"{name} is a database server, whose data a share would corrupt"
        return _refuse(reason, f"remove shared-data from [service.{name}]")
    if databases := list(filter(SQLITE_FILE.search, paths)):
        reason = f"{name} has SQLite in {summarize_names(databases)}, which a share would corrupt"
        return _refuse(reason, "bind a database server instead, or remove shared-data")
    if spec.topology is Topology.LEADER:
        reason = f"{name} has a leader, whose members keep their own data"
        return _refuse(reason, f"remove shared-data or topology from [service.{name}]")
    group = str(spec.service_group)
    if domains := list_restricted_domains(inputs.state.get_group(group).secrets):
        reason = (
            f"only some hosts may read the key of {summarize_names(domains)}, "
            f"but {name} would keep it on the share"
        )
        command = shlex.join(["stead", "certificate", "hosts", group, *domains, "--all"])
        return _refuse(reason, f"remove shared-data, or run {command}")
    if not fleet.name:
        reason = f"the files of {name} need a directory on the share that no other fleet uses"
        return MissingLine(table=fleet.name_table("fleet"), line='name = "NAME"', reason=reason)
    if not spec.isolate:
        reason = f"{name} needs a user of its own, so that its files have one owner on all hosts"
        return MissingLine(
            table=fleet.name_table(f"service.{name}"), line="isolate = true", reason=reason
        )
    return None


def _check_share_edit(inputs: Inputs, name: str) -> MissingLine | None:
    """Return why the hosts could not follow an edit that concerns a service's share."""
    state = inputs.state
    before, after = find_declared_share(state, name), choose_share(inputs.fleet, name)
    declared = state.fleet.declaration.services.get(name)
    if declared is None:
        return None
    if before and after and before != after:
        reason = f"the files of {name} are in {before.path}"
        return _refuse(reason, "keep that path; or remove shared-data, apply, and add it again")
    if before and not after and _count_hosts(inputs, name) > 1:
        reason = f"only one host can take the files of {name} back from {before.mount_point}"
        return _refuse(reason, "give it a role with one host, or keep shared-data")
    if after and not before:
        holders = {key for item in state.fleet.data if item.service == name for key in item.holders}
        if not declared.parse().isolate:
            reason = f"{name} must run as its own user before its files move to a share"
            return _refuse(reason, "apply isolate = true first, and add shared-data afterwards")
        leaving = holders & place_services(state.fleet.declaration, state)[name]
        leaving -= inputs.hosts[name]
        if names := state.name_members(filter(state.is_reachable, leaving)):
            reason = f"the files of {name} are on {summarize_names(names)}, which it would leave"
            return _refuse(reason, "add shared-data first, and change the hosts afterwards")
    return None


def _refuse(reason: str, remedy: str) -> MissingLine:
    return MissingLine(line="", reason=reason, alternative=remedy)


def _count_hosts(inputs: Inputs, name: str) -> int:
    """Return the number of a service's hosts. An AWS role has a second one during a replacement."""
    fleet, roles = inputs.fleet, inputs.fleet.services[name].roles
    if aws_roles := fleet.aws_roles.keys() & roles:
        return len(fleet.list_hosts(roles)) + sum(fleet.aws_roles[role].hosts for role in aws_roles)
    return len(inputs.hosts[name])


def _may_replicate(inputs: Inputs, name: str) -> bool:
    service, package = inputs.fleet.services[name], name_package(inputs.fleet, name)
    # These servers, such as etcd, form a cluster and replicate by themselves.
    if package in HOST_BOUND_PACKAGES:
        return True
    # Every member of a site serves visitors, and Stead's Redis and MariaDB follow no leader.
    is_independent = bool(service.site.domains) or package in ("redis", "mariadb")
    return service.spec.topology is Topology.LEADER and not is_independent


def _is_growing(inputs: Inputs, name: str) -> bool:
    """Return whether a service that has had one host gets more."""
    return len(place_services(inputs.state.fleet.declaration, inputs.state).get(name, ())) == 1
