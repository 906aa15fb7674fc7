"""Find the lines that a fleet file needs so that its services lose no data.

A `MissingLine` refuses the file until the user adds that line, or takes its alternative. There are
two cases:

- A service's files have vanished from a host (`emptied_on`), so it would refuse to start again.
- A service would keep different data on each of its hosts, because nothing replicates it.
"""

from __future__ import annotations

from collections.abc import Iterator

from hart.runtime.local_files import describe_split
from stead.missing_lines import MissingLine
from stead.plan.data_and_backups import list_services_with_data, name_package
from stead.plan.implied.inputs import Inputs
from stead.plan.placement import place_services
from steadlib.listing import summarize_names
from supervisor.fleet.core.data_start_rules import DATA_SERVERS, HOST_BOUND_PACKAGES
from supervisor.model.spec.spec import Topology


def find_data_lines(inputs: Inputs) -> Iterator[MissingLine]:
    yield from _find_split_data(inputs)
    yield from _find_emptied_data(inputs)


def _find_emptied_data(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each running service that a restart would take down."""
    for status in inputs.state.fleet.data:
        name, service = status.service, inputs.fleet.services.get(status.service)
        if status.emptied_on and service is not None and not service.data.is_disposable:
            hosts = status.emptied_on
            yield MissingLine(
                table=f"service.{name}",
                line="disposable-data = true",
                reason=f"{name} has lost or deleted its files on {summarize_names(hosts)}",
                alternative=f"restore them, or run stead --on {hosts[0]} svc accept-data {name}",
            )


def _find_split_data(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each service that would keep different data on each of its hosts."""
    fleet = inputs.fleet
    for name in list_services_with_data(fleet, inputs.state, inputs.needs):
        count, package = _count_hosts(inputs, name), name_package(fleet, name)
        if count < 2 or fleet.services[name].data.is_separate or _may_replicate(inputs, name):
            continue
        paths = inputs.needs[name].local_files if name in inputs.needs else ()
        alternative = "store the data in a database server or an object store"
        if package == "postgresql":
            alternative = 'replicate it with topology = "leader"'
        elif package in DATA_SERVERS:
            alternative = "set disposable-data = true if it is only a cache"
        elif not paths and not _is_growing(inputs, name):
            continue  # Files that the package does not declare may only be a cache.
        yield MissingLine(
            table=f"service.{name}",
            line="separate-data = true",
            reason=f"{name} {describe_split(paths or ['its data directory'], count)}",
            alternative=f"give it a role with one host, or {alternative}",
        )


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
