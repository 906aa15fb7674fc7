"""Publish fleet declarations on simulated hosts, as `stead apply` does."""

from __future__ import annotations

from hart.toml import dumps
from steadlib.messages import to_plain
from supervisor.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.fleet.messages import GetFleet

# A process crashes at its start if its spec has this setting.
FATAL_INTERVAL_S = 13
FATAL = {"health_check_interval": FATAL_INTERVAL_S}


def declare_service(name, roles=("web",), **settings):
    return DeclaredService(dumps({"ident": f"t/{name}", **settings}), tuple(roles))


def pin(hosts, *roles):
    return {host.name: DeclaredHost(roles, host.internals.sys.member_id) for host in hosts}


def read_state(host):
    return GetFleet.read_reply(host.send_command("fleet state"))


def publish(host, declaration: Declaration, **fields):
    fields.setdefault("expected_revision", read_state(host).revision)
    fields.setdefault("groups", {})  # Each group keeps its configuration.
    return host.send_command("fleet publish", declaration=to_plain(declaration), **fields)


def apply(host, declaration, **fields):
    """Publish a declaration, and return its revision once the fleet has converged."""
    revision = publish(host, declaration, **fields)
    host.send_command("fleet outcome", revision=revision, wait_s=500)
    return revision


def crash_fatal_specs(fleet, *, spares=0):
    """Crash the processes with the FATAL setting, except for the first `spares`.

    Return a list that collects the names of their hosts.
    """
    victims = []

    def examine(process):
        host = next(host for host in fleet.hosts if host.name == process.host)
        path = host.root.sup / f"specs/{process.service}.spec"
        if not path.exists() or read_interval(host, process.service) != FATAL_INTERVAL_S:
            return
        victims.append(host.name)
        if len(victims) > spares:
            fleet.world.after(3.0, lambda: process.ended_at or host.exit(process.service, code=1))

    fleet.on_start.append(examine)
    return victims


def read_interval(host, service="web"):
    text = (host.root.sup / f"specs/{service}.spec").read_text()
    return DeclaredService(text, ()).parse().health_check_interval_s
