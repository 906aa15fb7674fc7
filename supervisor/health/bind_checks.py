"""Try the connections that a service needs, from its own host.

A client connects to the ports that its bind requires, and the reverse proxy to the port of each
site. A connection that has succeeded is not repeated in the background, because servers such as
MySQL block a host that keeps connecting without logging in.

A *finding* is a problem that a check has found: FAILED if it is certain, or UNREACHABLE if the
check cannot tell. Its `host` stays empty, because the report already names the host. An *idle* port
is one that a server exports, but does not use for TCP.
"""

from __future__ import annotations

import asyncio
import os
from math import inf
from typing import Final

from steadlib.http.connection import LOOPBACK
from supervisor.api.host import Host
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.health.check_report_fact import read_member_report
from supervisor.health.port_checks import (
    Listeners,
    list_idle_ports,
)
from supervisor.health.success_cache import Successes
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.web_table import choose_web_port
from supervisor.model.private_network import INTERFACE
from supervisor.model.settings import format_listen_address
from supervisor.model.template_rendering.disclosure import is_port, parse_port
from supervisor.service import site_probe
from supervisor.service.instance import Service

SERVERS_MAX: Final = 8  # In a larger group, each host tries the members that follow it by ID.


class BindChecks:
    def __init__(self, host: Host, successes: Successes) -> None:
        self._host, self._successes = host, successes

    async def check(self, client: Service, group: str, listeners: Listeners) -> list[Finding]:
        """Return why `client` cannot use the members of `group`."""
        own_id = self._host.sys.member_id
        servers = sorted(
            self._host.census.serving_members(group),
            key=lambda member: (member.sys.member_id < own_id, member.sys.member_id),
        )
        if not servers:
            text = f"{group} has no member that serves"
            return [Finding(Kind.UNREACHABLE, text, "", "stead fleet status")]
        # Without a bind, `client` is the reverse proxy, and `group` is one of its sites.
        is_bound = any(bind.group == group for bind in client.spec.binds)
        targets = []
        for server in servers[:SERVERS_MAX]:
            ports = self._list_ports(client, server) if is_bound else self._list_site_ports(server)
            is_local = server.sys.member_id == own_id
            if is_bound and is_local and any(map(listeners.is_private, ports)):
                targets = [(server, LOOPBACK, port) for port in ports]
                break  # Each host has a server for its own clients.
            if is_local:
                idle_ports = list_idle_ports(self._host.services.values(), listeners)
            else:
                idle_ports = read_member_report(self._host, server).idle_ports
            targets += [(server, server.sys.ip, port) for port in ports if port not in idle_ports]
        attempts = (self._connect(*target, is_bound=is_bound) for target in targets)
        findings = list(filter(None, await asyncio.gather(*attempts)))
        return sorted(findings, key=lambda finding: finding.kind is not Kind.FAILED)[:1]

    def _list_ports(self, client: Service, server: GroupMember) -> list[int]:
        """Return the ports that a client's binds require, or else the server's main port."""
        required: set[str] = set()
        if (prepared := client.run.prepared) is not None:
            metadata = prepared.package.metadata
            exports_by_bind = {**metadata.binds, **metadata.binds_optional}
            names = (bind.name for bind in client.spec.binds if bind.group == str(server.group))
            required = {key for name in names for key in exports_by_bind.get(name, ())}
        ports = {key: value for key, value in server.exports.items() if is_port(key, value)}
        numbers = {parse_port(ports[key]) for key in required & ports.keys()}
        return sorted(filter(None, numbers or {choose_web_port(ports)}))

    def _list_site_ports(self, server: GroupMember) -> list[int]:
        """Return the port to which the proxy connects. The site's own check covers this host."""
        if server.web is None or server.sys.member_id == self._host.sys.member_id:
            return []
        return [server.web.port] if server.web.port else []

    async def _connect(
        self, server: GroupMember, address: str, port: int, *, is_bound: bool
    ) -> Finding | None:
        key = (address, port, server.instance_id)
        if self._successes.is_recent(key, inf):
            return None
        error = await site_probe.try_connection(address, port)
        if error is None:
            self._successes.record(key)
            return None
        name, target = server.sys.hostname, format_listen_address((address, port))
        cause = os.strerror(error.errno).lower() if error.errno else "no response"
        text = f"it cannot connect to {server.group} on {name} at {target} ({cause})"
        if is_bound and not self._knows_idle_ports(server):
            text += ", and that host has not reported whether the port is for TCP"
            advice = f"check again; if {name} has an earlier Stead, run stead sup upgrade there"
            return Finding(Kind.UNREACHABLE, text, "", advice)
        advice = f"allow TCP port {port} from this host in the firewalls of {name}"
        if server.advertised_ip:  # The address is that of the private network.
            advice = f"accept traffic on {INTERFACE} in the firewalls of both hosts"
        if isinstance(error, ConnectionRefusedError):
            service = server.group.service
            advice = f"let {service} listen on port {port} of all addresses; or {advice}"
        return Finding(Kind.FAILED, text, "", advice)

    def _knows_idle_ports(self, server: GroupMember) -> bool:
        is_local = server.sys.member_id == self._host.sys.member_id
        return is_local or read_member_report(self._host, server).passed is not None
