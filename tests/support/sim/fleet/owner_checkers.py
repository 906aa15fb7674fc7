"""Check that the owners of a simulated ring leave each other alone.

An owner is *at rest* from the moment when its hosts equal its file until its next apply. Whatever
happens to its services in that time is the work of another owner, unless a host has lost power.
The processes are checked at each start and stop, and the rest after each step and once a second.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import cache
from typing import Any, Final

from hart.keys.format import parse_key
from supervisor.fleet.core.owners import describe_owner
from supervisor.fleet.fleet_view import read_view
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.site_access import NETWORKS_KEY, NO_PASSWORD_YET, PASSWORD_KEY, get_rules
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.file_checkers import WholeChangeChecker, compare_service
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.fleet_files import find_secret
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.owner_generator import OwnerFile
from tests.support.sim.fleet.service import Process
from tests.support.sim.fleet.sites import read_proxy_context

POLL_S: Final = 1.0
# The proxy's rule for each key of a site that restricts it.
RULE_KEYS: Final = {"password": PASSWORD_KEY, "allow-from": NETWORKS_KEY}


class OwnerChecker:
    """`resting` has the file of each owner that is at rest."""

    def __init__(self, fleet: Fleet) -> None:
        self.resting: dict[str, OwnerFile] = {}
        self._fleet, self._whole_changes = fleet, WholeChangeChecker(fleet)
        self._possible: dict[str, list[OwnerFile]] = {}  # The files since each owner's last rest.
        self._names: dict[str, set[str]] = {}  # All services that each owner has ever had.
        self._configs: dict[tuple[str, str], Mapping[str, Any]] = {}  # By host and service.
        fleet.on_start.append(self._check_start)
        fleet.on_stop.append(self._check_stop)
        self._poll()

    def begin_apply(self, file: OwnerFile) -> None:
        self.resting.pop(file.owner, None)
        self._possible.setdefault(file.owner, []).append(file)
        self._names.setdefault(file.owner, set()).update(file.services)
        self._whole_changes.allow(file)

    def begin_rest(self, file: OwnerFile) -> None:
        self._fleet.note("checker", f"sees {describe_owner(file.owner)} at rest")
        self.resting[file.owner], self._possible[file.owner] = file, [file]

    def iter_differences(self, file: OwnerFile) -> Iterator[str]:
        """Yield what keeps an owner from being at rest with a file."""
        fleet = self._fleet
        if not all(host.is_up for host in fleet.hosts):
            yield "a host is down"
            return
        if lost := file.hosts.keys() - {host.name for host in fleet.hosts}:
            yield f"the file lists the lost hosts {sorted(lost)}"
        for name in sorted(self._names[file.owner]):
            yield from compare_service(fleet, file, name, file.list_hosts(name), with_table=False)
        for host in fleet.hosts:
            if read_view(host.internals, file.owner).has_pending_change:
                yield f"{host} sees a pending change"
            if host.name in _list_site_hosts(file) and host.process(WEB_SERVER) is None:
                yield f"{host} lacks the reverse proxy"
            yield from _iter_losses(host, file)
            yield from _iter_open_sites(host, [file])

    def check(self) -> None:
        for host in (host for host in self._fleet.hosts if host.is_up):
            for file in self.resting.values():
                for loss in _iter_losses(host, file):
                    self._fail(Rule.SHARED_NEEDS, f"{describe_owner(file.owner)}: {loss}")
            for files in self._possible.values():
                for description in _iter_open_sites(host, files):
                    self._fail(Rule.CLOSED_SITE, description)

    def _poll(self) -> None:
        self.check()
        self._fleet.world.after(POLL_S, self._poll)

    def _fail(self, rule: Rule, description: str) -> None:
        self._fleet.fail(ViolationError(rule, description))

    def _is_resting(self, service: str) -> bool:
        return any(service in self._names[owner] for owner in self.resting)

    def _check_start(self, process: Process) -> None:
        key = process.host, process.service
        previous, self._configs[key] = self._configs.get(key), process.config
        if self._is_resting(process.service) and process.config != previous:
            description = f"{process.host} starts {process.service} with other settings"
            self._fail(Rule.OTHER_OWNERS, description)

    def _check_stop(self, process: Process) -> None:
        host = next(host for host in self._fleet.hosts if host.name == process.host)
        if host.is_shutting_down:
            return
        if self._is_resting(process.service):
            self._fail(Rule.OTHER_OWNERS, f"{host} stops {process.service}, which is at rest")
        for file in self.resting.values() if process.service == WEB_SERVER else ():
            if host.name in _list_site_hosts(file):
                description = f"{host} stops the proxy that {describe_owner(file.owner)} needs"
                self._fail(Rule.SHARED_NEEDS, description)


@cache
def _name_key(text: str) -> str:
    return str(parse_key(text).key)


def _list_site_hosts(file: OwnerFile) -> set[str]:
    sites = (name for name, service in file.services.items() if service.site)
    return {host for name in sites for host in file.list_hosts(name)}


def _iter_losses(host: FleetHost, file: OwnerFile) -> Iterator[str]:
    """Yield the origin keys, permits and secrets that a host needs for a file, and lacks."""
    if host.name not in file.used_hosts:
        return
    internals = host.internals
    for key in map(_name_key, file.origin_keys):
        if not (internals.depots.keys.path / f"{key}.pub").exists():
            yield f"{host} lacks the origin key {key}"
    services = [item for name, item in file.services.items() if host.name in file.list_hosts(name)]
    groups = [service.group for service in services]
    if any(service.site for service in services):
        groups.append(PROXY_GROUP)
    public_key = internals.ring.identity.key.public_key
    for group in groups:
        if not internals.records.may_run(public_key, group):
            yield f"{host} lacks the permit for {group}"
    for service in (service for service in services if service.has_secret):
        secret = find_secret(host, service.group, "password")
        if secret is None or public_key not in secret.readers:
            yield f"{host} cannot read the secret of {service.group}"


def _iter_open_sites(host: FleetHost, files: list[OwnerFile]) -> Iterator[str]:
    """Yield the sites that a host's proxy serves without a restriction that all the files have."""
    rendered = read_proxy_context(host)
    for route in rendered.get("routes", ()):
        name = route["group"].partition(".")[0]
        sites = [file.services[name].site for file in files if name in file.services]
        sites = [site for site in sites if site]
        rules = get_rules(rendered["cfg"], name)
        # Such a password also stands in for a list of networks that has yet to arrive.
        if not sites or not route["addresses"] or rules == {PASSWORD_KEY: NO_PASSWORD_YET}:
            continue
        for key, rule in RULE_KEYS.items():
            if all(site.get(key) for site in sites) and not rules.get(rule):
                yield f"{host} serves {name} without its {key}"
