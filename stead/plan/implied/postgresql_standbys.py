"""Keep the commits of a replicated PostgreSQL safe, and refuse unsafe changes of its hosts.

With *synchronous* replication, a commit is acknowledged once a standby has it too, so a failover
loses none. The package arranges that by itself. A release of the shipped plan that does not is
built again, and any other such release needs a choice in the file. A group that is synchronous
stays so if it keeps or gets such a release, as it can with a rollback or a promotion.

`inputs.needs` has what each package declares. A key's value is *stated* in the file, *stored* in
the ring, or *chosen* by the user in either place. `inputs.offer` implies a value unless the user
has chosen one. A `MissingLine` refuses the file until the user adds that line, or takes its
alternative.

`chooses_standbys` says that a release arranges synchronous replication by itself. For any other
one, the setting `synchronous_standby_names` does that.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from hart.config.layers import get_path
from hart.ident import Ident
from hart.runtime.postgresql_variant import POSTGRESQL, parse_plan_name
from stead.files.fleet_file import UNBUILT_VERSION, FleetFile
from stead.missing_lines import MissingLine
from stead.plan.configuration import read_config
from stead.plan.implied.database_logins import is_server
from stead.plan.implied.inputs import Implied, Inputs
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import parse_spec
from supervisor.model.spec.spec import Topology

SYNCHRONOUS_KEY: Final = ("settings", "synchronous_standby_names")
SETTING: Final = ".".join(SYNCHRONOUS_KEY)
ONE_STANDBY: Final = "ANY 1 (*)"
# This matches `*`, `2 (*)` and `ANY 1 (*)`.
ANY_STANDBYS: Final = re.compile(r"(?i)\*|(?:any|first)? *(?P<count>[0-9]{1,4}) *\( *\* *\)")


def keep_synchronous_commits(inputs: Inputs) -> Iterator[Implied]:
    """Imply the setting for each synchronous group whose next release may depend on it."""
    for name in inputs.fleet.services:
        if name in inputs.needs and not is_server(inputs, name, POSTGRESQL):
            continue
        earlier = inputs.state.fleet.declaration.needs.get(name)
        stored = inputs.read_stored(name, SYNCHRONOUS_KEY)
        has_chosen_standbys = stored is None and earlier is not None and earlier.chooses_standbys
        is_synchronous = bool(stored) or has_chosen_standbys
        if not is_synchronous or _is_sure_to_choose_standbys(inputs, name):
            continue
        if _has_standbys(inputs.fleet, name) and _count_hosts(inputs, name) != 1:
            yield inputs.offer(name, {SYNCHRONOUS_KEY: ONE_STANDBY})


def _is_sure_to_choose_standbys(inputs: Inputs, name: str) -> bool:
    """Judge a service's next release. If that is unreadable, its needs are an earlier one's."""
    ident, needs = inputs.fleet.services[name].spec.ident, inputs.needs.get(name)
    chooses_standbys = needs is not None and needs.chooses_standbys
    if ident.version == UNBUILT_VERSION:  # Only a dry run gets here with a plan that is not built.
        return chooses_standbys or inputs.fleet.plans[name].is_shipped
    return needs is not None and chooses_standbys and Ident.parse(needs.release).satisfies(ident)


def find_replication_lines(inputs: Inputs) -> Iterator[MissingLine]:
    """Yield a line for each server that would replicate asynchronously although nobody chose it."""
    for name in inputs.fleet.services:
        plan, needs = inputs.fleet.plans.get(name), inputs.needs.get(name)
        if needs is None or needs.chooses_standbys or (plan is not None and plan.is_shipped):
            continue
        is_replicated = is_server(inputs, name, POSTGRESQL) and _has_standbys(inputs.fleet, name)
        if is_replicated and not inputs.is_chosen(name, SYNCHRONOUS_KEY):
            yield MissingLine(
                table=f'config."{inputs.get_group(name)}"',
                line=f'{SETTING} = "{ONE_STANDBY}"',
                reason=f"the package of {name} is too old to keep every commit in a failover",
                alternative=f'{SETTING} = "" to accept that, or the current plans/postgresql',
            )


def needs_synchronous_release(fleet: FleetFile, state: RingState, name: str) -> bool:
    """Return whether a shipped PostgreSQL has standbys, but a release that does not choose them."""
    needs = state.fleet.declaration.needs.get(name)
    is_postgresql = parse_plan_name(fleet.plans[name].text) is not None
    return is_postgresql and _has_standbys(fleet, name) and not (needs and needs.chooses_standbys)


def refuse_asynchronous_promotion(
    fleet: FleetFile, state: RingState, name: str, release: str, environment: str
) -> None:
    """Refuse an older plan's release if taking it would keep an unsafe group from a rebuild."""
    group, needs = fleet.services[name].spec.service_group, state.fleet.declaration.needs.get(name)
    configs = (fleet.desired.config.get(group, {}), read_config(state.get_group(group)))
    has_setting = any(get_path(config, SYNCHRONOUS_KEY) is not None for config in configs)
    keeps_release = needs is not None and needs.release == release
    if keeps_release and not has_setting and needs_synchronous_release(fleet, state, name):
        raise ConflictError(
            f"release {release}",
            f"can lose commits in a failover of {name}",
            next=f"apply the file to {environment} with --rebuild {name}, and try again",
        )


def _has_standbys(fleet: FleetFile, name: str) -> bool:
    """Return whether a service has a leader, unless the file gives it exactly one host."""
    has_leader = fleet.services[name].spec.topology is Topology.LEADER
    return has_leader and _count_declared_hosts(fleet, name) != 1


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
                next="give it more hosts, or remove that setting",
            )


def count_synchronous_hosts(setting: object) -> int:
    """Return how many members a commit needs. Named standbys may be outside the fleet."""
    match = ANY_STANDBYS.fullmatch(str(setting or "").strip())
    return 1 + int(match["count"] or 1) if match else 1


def _count_hosts(inputs: Inputs, name: str) -> int:
    """Count the hosts that the file gives a service, or else those that claim its role."""
    return _count_declared_hosts(inputs.fleet, name) or len(inputs.hosts[name])


def _count_declared_hosts(fleet: FleetFile, name: str) -> int:
    roles = fleet.services[name].roles
    instances = sum(fleet.aws_roles[role].hosts for role in fleet.aws_roles.keys() & roles)
    return len(fleet.list_hosts(roles)) + instances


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
                next='apply topology = "leader" first, and then add the hosts',
            )
