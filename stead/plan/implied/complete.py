"""Complete a fleet file with everything that it implies. This is a pure function.

The result has only specs, configurations and secrets, which are planned and rolled out like those
that a file states. A key that the user has chosen is never replaced by an implied one.

    The file or a package has         It implies
    domains = ["shop.example"]        the routes of the service, and rules for the reverse proxy
    a bind to a database server       an account, a database and a generated password
    a secret such as SECRET_KEY       a generated value
    a default port that is taken      a free port

A package's *needs* are what it declares about these things. A service's *choices* are the names and
the port that were picked for it, which are recorded so that later applies keep them.

A *refusal* is a mistake in the file. Most are a `MissingLine`, a choice that the user must state
because no default is safe.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator, Mapping, Sequence

from msgspec import Struct
from msgspec.structs import replace

from stead.files.completed_fleet import CompletedFleet, FleetWithBackups
from stead.files.inherited_addresses import describe_address
from stead.missing_lines import MissingLine, build_lines_error
from stead.plan import placement
from stead.plan.implied.application_secrets import choose_secret_names, imply_own_secrets
from stead.plan.implied.closed_ports import find_publish_lines
from stead.plan.implied.data_loss_checks import find_data_lines
from stead.plan.implied.database_logins import (
    Client,
    list_clients,
    plan_missing_binds,
    plan_other_variants,
)
from stead.plan.implied.databases import imply_databases
from stead.plan.implied.deleted_accounts import refuse_lasting_logins
from stead.plan.implied.etcd_password import find_etcd_lines, imply_etcd_passwords
from stead.plan.implied.free_ports import PORT, choose_ports
from stead.plan.implied.ignored_ports import refuse_ignored_ports
from stead.plan.implied.inputs import Implied, Inputs, combine
from stead.plan.implied.jobs import find_job_lines, keep_repeated_jobs
from stead.plan.implied.postgresql_standbys import (
    find_replication_lines,
    keep_synchronous_commits,
    refuse_early_standbys,
    refuse_missing_standbys,
)
from stead.plan.implied.project_listeners import imply_listeners
from stead.plan.implied.proxy_routes import imply_routes, split_proxy_settings
from stead.plan.implied.redis_durability import find_durability_lines, imply_durability
from stead.plan.implied.renames import find_rename_errors
from stead.plan.implied.run_on_hosts import ProcessHosts
from stead.plan.implied.site_restrictions import find_password_lines, imply_restrictions
from stead.plan.isolation_defaults import find_isolation_lines
from stead.plan.lines import PlanLine
from stead.plan.network_plan import choose_addresses
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, InputError, SteadError
from supervisor.fleet.core.declaration import ServiceChoices
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.reverse_proxy import PROXY_GROUP


class Completion(Struct, frozen=True, kw_only=True):
    """A file with what it implies. It can be applied only without `refusals` and `failure`."""

    fleet: CompletedFleet
    refusals: tuple[SteadError, ...] = ()  # These hold whatever an unknown package needs.
    failure: SteadError | None = None  # Why the settings cannot be implied. `fleet` lacks them.
    risks: tuple[PlanLine, ...] = ()
    notes: tuple[str, ...] = ()


def complete_file(
    fleet: FleetWithBackups,
    layout: placement.Layout,
    state: RingState,
    needs: Mapping[str, PackageNeeds],
    *,
    is_rollback: bool = False,
    hostnames: Mapping[str, str] | None = None,
    listening_ports: Mapping[str, frozenset[int]] | None = None,
) -> Completion:
    """Return the complete file.

    The file of a rollback comes from Git and cannot be edited, so it keeps the present choices.
    `hostnames` has the names of the hosts that are yet to be set up, by their keys.
    """
    # A service without its own `isolate` gets that of the fleet.
    fleet = fleet.with_specs(
        {
            name: dataclasses.replace(service.spec, isolate=layout.protection.isolate)
            for name, service in fleet.services.items()
            if not service.states_isolation
        }
    )
    fleet = choose_addresses(fleet, state, is_on=layout.protection.private_network)
    fleet = keep_repeated_jobs(fleet, state)
    process_hosts = ProcessHosts(layout, state, hostnames or {})
    refusals: list[SteadError] = [] if is_rollback else list(process_hosts.find_unknown(fleet))
    fleet = process_hosts.resolve(fleet, is_rollback=is_rollback)
    fleet, proxy_settings = split_proxy_settings(fleet, state)
    hosts = placement.place_services(layout, state)
    inputs = Inputs(
        fleet=fleet, state=state, needs=needs, hosts=hosts, listening_ports=listening_ports or {}
    )
    refusals += find_rename_errors(inputs)
    choices = () if is_rollback else _find_open_choices(inputs, proxy_settings)
    if lines := [*find_data_lines(inputs), *choices]:
        refusals.append(build_lines_error(fleet.source, lines))
    try:
        completion = _imply_settings(inputs, proxy_settings, is_rollback=is_rollback)
    except (ConflictError, InputError) as error:
        completion = Completion(fleet=CompletedFleet.start_from(fleet), failure=error)
    return replace(completion, refusals=tuple(refusals))


def _imply_settings(inputs: Inputs, proxy_settings: Implied, *, is_rollback: bool) -> Completion:
    fleet = inputs.fleet
    refuse_early_standbys(inputs)
    refuse_missing_standbys(inputs)
    clients = list(list_clients(inputs))
    servers = {client.server for client in clients if client.is_implied}
    secret_names, ports = choose_secret_names(inputs, clients), choose_ports(inputs, servers)
    if not is_rollback:
        refuse_ignored_ports(inputs, clients, ports)
    stated_rules = proxy_settings.values.get(PROXY_GROUP, {})
    implied = combine(
        [
            *imply_routes(inputs),
            imply_restrictions(inputs, stated_rules, is_rollback=is_rollback),
            *imply_databases(inputs, clients),
            *imply_listeners(inputs),
            *imply_durability(inputs),
            *imply_etcd_passwords(inputs),
            *keep_synchronous_commits(inputs),
            *imply_own_secrets(inputs, secret_names),
            *(inputs.offer(name, {PORT: port}) for name, port in ports.items()),
            proxy_settings,
        ]
    )
    values = dict(implied.values)
    is_project = fleet.owner != FLEET_FILE
    shared_values = values.pop(PROXY_GROUP, {}) if is_project else {}
    completed = replace(
        CompletedFleet.start_from(fleet),
        implied_values=values,
        proxy_settings=shared_values,
        secrets=fleet.secrets | implied.secrets,
        implied_secrets=(*fleet.implied_secrets, *implied.secrets),
        needs=dict(inputs.needs),
        choices=_record_choices(inputs, clients, secret_names, ports),
    )
    if not is_rollback:
        refuse_lasting_logins(inputs, completed)
    risks = (*implied.risks, *plan_missing_binds(inputs), *plan_other_variants(inputs, clients))
    return Completion(fleet=completed, risks=risks, notes=implied.notes)


def _find_open_choices(inputs: Inputs, proxy_settings: Implied) -> Iterator[MissingLine]:
    fleet = inputs.fleet
    yield from find_isolation_lines(fleet, inputs.state)
    yield from find_job_lines(fleet, inputs.state)
    yield from find_durability_lines(inputs)
    yield from find_replication_lines(inputs)
    yield from find_etcd_lines(inputs)
    yield from find_publish_lines(inputs)
    yield from find_password_lines(inputs, proxy_settings.values.get(PROXY_GROUP, {}))
    # An environment need not run every service. Hosts on AWS may have yet to be launched.
    idle_groups = {
        inputs.get_group(name)
        for name, service in fleet.services.items()
        if not inputs.hosts[name] and fleet.aws_roles.keys().isdisjoint(service.roles)
    }
    for path in fleet.inherited_addresses:
        if path[0] not in idle_groups:
            yield describe_address(fleet.environment, path)


def _record_choices(
    inputs: Inputs,
    clients: Sequence[Client],
    secret_names: Mapping[str, dict[str, str]],
    ports: Mapping[str, int],
) -> dict[str, ServiceChoices]:
    """Return each service's earlier choices, updated with the new ones."""
    recorded = {}
    for name in sorted(inputs.fleet.services):
        earlier = inputs.get_choices(name)
        logins = {
            client.kind: client.default_names
            for client in clients
            if client.service == name and client.is_implied and client.login.user
        }
        recorded[name] = ServiceChoices(
            is_provided=earlier.is_provided,
            logins=earlier.logins | logins,
            secrets=earlier.secrets | secret_names.get(name, {}),
            port=ports.get(name, earlier.port),
        )
    return {name: choices for name, choices in recorded.items() if choices != ServiceChoices()}
