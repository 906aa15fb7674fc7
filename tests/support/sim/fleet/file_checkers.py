"""Compare a simulated fleet with its files, from the processes and the disks of its hosts.

The expected state depends on one file alone. A fleet that matches it after any history of edits
therefore equals a fleet that has only ever had that file.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from hart.keys.format import parse_key
from hart.toml import dumps
from steadlib.errors import NotFoundError
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.group_comparison import read_table
from supervisor.model.aws_role import ROLE_VARIABLE
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.model.site_access import NO_PASSWORD_YET, PASSWORD_KEY, RESTRICTIONS
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.file_generator import SERVICES, WORKER, FleetFile, ServiceFile
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.fleet_files import find_secret
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.service import Process
from tests.support.sim.fleet.tunnels import list_tunnel_members


def read_process_state(host: FleetHost, process: Process) -> tuple[object, ...]:
    """Return a process's counterpart of `ServiceFile.state`, with its host's present spec."""
    spec = parse_spec((host.root.sup / f"specs/{process.service}.spec").read_text())
    config = process.config
    has_secret = config["password"] != "none"
    return config["release"], config["word"], has_secret, spec.health_check_interval_s, spec.group


class WholeChangeChecker:
    """Checks that every process starts with a release, configuration and spec of one file."""

    def __init__(self, fleet: Fleet) -> None:
        self._fleet = fleet
        self._states = defaultdict[str, set[tuple[object, ...]]](set)
        fleet.on_start.append(self._check_start)

    def allow(self, file: FleetFile) -> None:
        for name, service in file.services.items():
            self._states[name].add(service.state)

    def _check_start(self, process: Process) -> None:
        # A worker has no configuration.
        if process.service in (WEB_SERVER, NETWORK_SERVICE) or not process.config:
            return
        host = next(host for host in self._fleet.hosts if host.name == process.host)
        if not (host.root.sup / f"specs/{process.service}.spec").exists():
            return  # The service was unloaded while the process was being spawned.
        if (state := read_process_state(host, process)) not in self._states[process.service]:
            description = f"{host} starts {process.service} with {state}, which no file has"
            self._fleet.fail(ViolationError(Rule.WHOLE_CHANGE, description))


def iter_differences(fleet: Fleet, file: FleetFile) -> Iterator[str]:
    """Yield how a fleet differs from a file that has been applied successfully."""
    for name in SERVICES:
        yield from compare_service(fleet, file, name, file.list_hosts(name))
        if name in file.services:
            yield from _compare_access(fleet, file, file.services[name])
    yield from compare_keys(fleet, file.origin_keys)
    yield from _compare_proxy(fleet, file)
    for host in fleet.hosts:
        webhook = find_secret(host, SECRETS_GROUP, URL_SECRET_NAME)
        if (webhook is not None) != file.has_alerts:
            yield f"{host} has the webhook {webhook}"
        running = {(host.name, name) for name in file.services if host.process(name)}
        in_tunnel = running & list_tunnel_members(fleet.hosts[0])
        if in_tunnel != (running if file.private_network else set()):
            yield f"{host} has {in_tunnel} in the private network"
        if (depot_url := host.internals.depots.configured_url or "") != file.depot_url:
            yield f"{host} uses the depot {depot_url!r}"


def iter_differences_after_failure(fleet: Fleet, old: FleetFile, new: FleetFile) -> Iterator[str]:
    """Yield how the services differ from the old file together with the new file's additions."""
    for name in SERVICES:
        before, after = old.services.get(name), new.services.get(name)
        is_started = before and after and before.mode == "down" and after.mode != "down"
        is_addition = before is None or (is_started and before.group == after.group)
        hosts = old.list_hosts(name) | new.list_hosts(name)
        yield from compare_service(fleet, new if is_addition else old, name, hosts)


def iter_immediate_differences(fleet: Fleet, file: FleetFile) -> Iterator[str]:
    """Yield the differences that must be gone at the moment when an apply succeeds.

    The configuration of a stopped service may still be on its way, because nothing uses it.
    """
    for name in SERVICES:
        is_stopped = name in file.services and file.services[name].mode == "down"
        hosts = file.list_hosts(name)
        yield from compare_service(fleet, file, name, hosts, with_table=not is_stopped)


def compare_service(
    fleet: Fleet, file: FleetFile, name: str, hosts: set[str], *, with_table: bool = True
) -> Iterator[str]:
    for host in fleet.hosts:
        loaded, process = host.internals.services.get(name), host.process(name)
        if host.name not in hosts:
            if loaded is not None or process is not None or _count_workers(host, name):
                yield f"{host} still has {name}"
            continue
        service = file.services[name]
        site_defaults = {"traffic_check": "errors"} if service.site else {}
        table = {"isolate": bool(file.isolate)} | file.build_spec_table(name)
        if file.private_network:
            table["private_network"] = True
        wanted = parse_spec(dumps(table | {"update": site_defaults | table["update"]}))
        if loaded is None or replace(loaded.spec, other={}) != wanted:
            yield f"{host} has {name} as {loaded and loaded.spec.render()!r}"
        elif service.mode == "down" and process is not None:
            yield f"{host} runs {name}, which is declared as down"
        elif loaded.is_unloading:
            yield f"{host} is unloading {name}"
        elif service.mode == "up" and not service.is_bad and not _is_waiting(file, service):
            if not host.serves(name):
                yield f"{host} does not serve {name}"
            elif (state := read_process_state(host, process)) != service.state:
                yield f"{host} runs {name} with {state} instead of {service.state}"
            else:
                yield from _compare_workers(host, service, wanted)
                yield from _compare_role(host, wanted)
        if with_table:
            yield from _compare_table(host, service)


def _count_workers(host: FleetHost, name: str) -> int:
    return sum(held.startswith(f"{name}.{WORKER}") for held in host.holder.running())


def _compare_workers(host: FleetHost, service: ServiceFile, spec: ServiceSpec) -> Iterator[str]:
    is_named = host.name in spec.placement.get(WORKER, [host.name])
    wanted = spec.instances.get(WORKER, 1) if service.has_worker and is_named else 0
    if (count := _count_workers(host, service.name)) != wanted:
        yield f"{host} runs {count} workers of {service.name} instead of {wanted}"


def _compare_role(host: FleetHost, spec: ServiceSpec) -> Iterator[str]:
    role = host.holder.starts[spec.name, "run"][-1].env.get(ROLE_VARIABLE, "")
    if role != spec.aws_role:
        yield f"{host} runs {spec.name} with the AWS role {role!r} instead of {spec.aws_role!r}"


def _compare_proxy(fleet: Fleet, file: FleetFile) -> Iterator[str]:
    sites = {name: service.site for name, service in file.services.items() if service.site}
    hosts = {host for name in sites for host in file.list_hosts(name)}
    rules = {
        name: {key: site[key] for key in keys}
        for name, site in sites.items()
        if (keys := site.keys() & {"canonical-domain", "allow-from"})
    }
    for name in (name for name, site in sites.items() if site.get("password")):
        rules[name][PASSWORD_KEY] = NO_PASSWORD_YET
    for host in fleet.hosts:
        if (WEB_SERVER in host.internals.services) != (host.name in hosts):
            yield f"{host} differs in whether it has the reverse proxy"
        elif host.name in hosts:
            document = host.internals.proposer.latest_config(ServiceGroup.parse(PROXY_GROUP))
            table = read_table(document.text if document is not None else "")
            # A former site keeps its restrictions, so that it is not open while it stops.
            present_rules = {
                name: rule
                for name, rule in table.get("sites", {}).items()
                if name in sites or not rule.keys() <= RESTRICTIONS.keys()
            }
            if (present_rules, "trusted-proxies" in table) != (rules, bool(file.depot_url)):
                yield f"the reverse proxy of {host} has the configuration {table}"


def _is_waiting(file: FleetFile, service: ServiceFile) -> bool:
    """Return whether a service may be unable to start, because it binds a bad addition."""
    table = file.build_spec_table(service.name)
    return file.is_bad and not table.keys().isdisjoint(("binds", "after", "requires_ready"))


def _compare_table(host: FleetHost, service: ServiceFile) -> Iterator[str]:
    try:
        document = host.internals.proposer.latest_config(ServiceGroup.parse(service.group))
    except NotFoundError as error:  # A rollout can reach a host before its configuration does.
        yield f"{host} lacks the configuration of {service.group}: {error}"
        return
    table = read_table(document.text if document is not None else "")
    has_secret = table.pop("password", None) is not None
    routes = {key: service.site[key] for key in ("domains", "paths") if key in service.site}
    wanted = (service.table or {}, service.has_secret)
    if table.pop("web", {}) != routes or (table, has_secret) != wanted:
        yield f"{host} has the configuration {document and document.text!r} for {service.group}"


def _compare_access(fleet: Fleet, file: FleetFile, service: ServiceFile) -> Iterator[str]:
    hosts = file.list_hosts(service.name)
    wanted = {host.internals.sys.member_id for host in fleet.hosts if host.name in hosts}
    observer, group = fleet.hosts[0].internals, ServiceGroup.parse(service.group)
    names = file.list_holders(service.electors or service.roles)
    electors = {host.internals.sys.member_id for host in fleet.hosts if host.name in names}
    voters = set(observer.leases.list_elector_ids(group))
    has_third_voter = not service.electors and len(names) == 2 and len(file.hosts) > 2
    if service.has_leader and not (
        electors <= voters and len(voters) == len(electors) + has_third_voter
    ):
        yield f"{group} has other electors than {sorted(names)}"
    if not service.has_leader and observer.leases.leader(group) is not None:
        yield f"{group} has a leader"
    if service.has_secret:
        secret = find_secret(fleet.hosts[0], service.group, "password")
        if secret is None or {reader.hex() for reader in secret.get_reader_ids()} != wanted:
            yield f"the secret of {group} has other readers than {sorted(hosts)}"


def compare_keys(fleet: Fleet, texts: tuple[str, ...]) -> Iterator[str]:
    wanted = {str(parse_key(text).key) for text in texts}
    for host in fleet.hosts:
        names = {str(entry.key) for entry in host.internals.depots.keys.list()}
        if (trusted := {name for name in names if name[:2] in ("a-", "b-")}) != wanted:
            yield f"{host} trusts {sorted(trusted)} instead of {sorted(wanted)}"
