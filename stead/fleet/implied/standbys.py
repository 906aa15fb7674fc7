"""Decide whether a database's commits wait for a standby, and refuse unsafe changes of its hosts.

With *synchronous* replication, a commit is acknowledged once a standby has it too, so a failover
loses none. A new PostgreSQL with a leader and three hosts gets that unless the file says otherwise.
A running server does not, because its writes would wait until the first standby has copied it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from hart.runtime.postgresql_variant import POSTGRESQL
from stead.fleet.implied.logins import is_server
from stead.fleet.implied.settings import Implied, Inputs
from stead.fleet.placement import place_services
from stead.fleet.steps import plan_risk
from steadlib.errors import ConflictError
from supervisor.features.fleet.core.declaration import parse_spec
from supervisor.model.spec.spec import Topology

SYNCHRONOUS_KEY: Final = ("settings", "synchronous_standby_names")
SETTING: Final = ".".join(SYNCHRONOUS_KEY)
ONE_STANDBY: Final = "ANY 1 (*)"
SYNCHRONOUS_HOSTS_MIN: Final = (
    3  # With fewer, writes would wait whenever the only standby restarts.
)
# This matches `*`, `2 (*)` and `ANY 1 (*)`.
ANY_STANDBYS: Final = re.compile(r"(?i)\*|(?:any|first)? *(?P<count>[0-9]{1,4}) *\( *\* *\)")


def imply_synchronous_commits(inputs: Inputs) -> Iterator[Implied]:
    for name, service in inputs.fleet.services.items():
        if service.spec.topology is not Topology.LEADER or not is_server(inputs, name, POSTGRESQL):
            continue
        has_enough_hosts = _count_hosts(inputs, name) >= SYNCHRONOUS_HOSTS_MIN
        if not has_enough_hosts or inputs.is_chosen(name, SYNCHRONOUS_KEY):
            continue
        was_synchronous = inputs.read_stored(name, SYNCHRONOUS_KEY) == ONE_STANDBY
        is_due = was_synchronous or not inputs.is_running(name)
        if is_due and inputs.get_choices(name).is_provided:
            yield inputs.offer(name, {SYNCHRONOUS_KEY: ONE_STANDBY})
        elif _count_earlier_hosts(inputs, name) < SYNCHRONOUS_HOSTS_MIN:
            risk = plan_risk(
                f"asynchronous replication of {name}",
                "a failover can lose its last commits",
                f'set {SETTING} = "{ONE_STANDBY}" in [config."{inputs.get_group(name)}"] once its '
                "standbys are healthy",
            )
            yield Implied(risks=(risk,))


def refuse_missing_standbys(inputs: Inputs) -> None:
    """Refuse an edit after which a serving PostgreSQL would wait for standbys that it lacks."""
    for name in inputs.fleet.services:
        if not (is_server(inputs, name, POSTGRESQL) and inputs.is_serving(name)):
            continue
        count = _count_hosts(inputs, name)
        needed = count_synchronous_hosts(inputs.read_chosen(name, SYNCHRONOUS_KEY))
        needed_before = count_synchronous_hosts(inputs.read_stored(name, SYNCHRONOUS_KEY))
        # A server that already runs like this must have a standby outside the fleet.
        was_short = _count_earlier_hosts(inputs, name) < needed_before
        if 0 < count < needed and not was_short:
            raise ConflictError(
                inputs.locate(name),
                f"would block every write, because {SETTING} needs {needed} hosts, not {count}",
                next="give it more hosts, or remove that setting until it has them",
            )


def count_synchronous_hosts(setting: object) -> int:
    """Return how many members a commit needs. Named standbys may be outside the fleet."""
    match = ANY_STANDBYS.fullmatch(str(setting or "").strip())
    return 1 + int(match["count"] or 1) if match else 1


def _count_hosts(inputs: Inputs, name: str) -> int:
    """Count the hosts that the file gives a service, or else those that claim its role."""
    fleet, roles = inputs.fleet, inputs.fleet.services[name].roles
    instances = sum(fleet.aws_roles[role].hosts for role in fleet.aws_roles.keys() & roles)
    return len(fleet.list_hosts(roles)) + instances or len(inputs.hosts[name])


def _count_earlier_hosts(inputs: Inputs, name: str) -> int:
    return len(place_services(inputs.state.fleet.declaration, inputs.state).get(name, ()))


def refuse_early_standbys(inputs: Inputs) -> None:
    """Refuse new hosts for a server that is only about to get a leader.

    A new host starts with the spec that the group runs. Without a leader, it would create empty
    data of its own, and could then be elected.
    """
    declaration = inputs.state.fleet.declaration
    for name, hosts in place_services(declaration, inputs.state).items():
        service, needs = inputs.fleet.services.get(name), inputs.needs.get(name)
        if service is None or needs is None or not needs.has_login_table or not hosts:
            continue
        running = inputs.state.get_group(inputs.get_group(name)).spec
        specs = [declaration.services[name].parse(), *([parse_spec(running)] if running else [])]
        was_standalone = any(spec.topology is not Topology.LEADER for spec in specs)
        gets_leader = was_standalone and service.spec.topology is Topology.LEADER
        if gets_leader and not hosts.issuperset(inputs.hosts[name]):
            raise ConflictError(
                inputs.locate(name),
                "would get a leader and new hosts at once, and those would start without its data",
                next='apply topology = "leader" first, and then add the hosts together with any '
                "synchronous replication",
            )
