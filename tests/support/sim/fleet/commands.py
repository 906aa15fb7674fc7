"""Shortcuts that run Stead commands for the service `web` on the hosts of a simulated fleet."""

from __future__ import annotations

import json

from supervisor.model.secrets.versions import split_name

GROUP = "web.default"


def run(host, *arguments, stdin=""):
    """Run a `stead` command on a host, assert that it succeeds, and return its output."""
    result = host.stead(*arguments, stdin=stdin)
    assert result.returncode == 0, result.stderr
    return result.stdout


def start_web(fleet, strategy="none", count=2):
    """Launch `count` hosts with the test service, and return them once they serve."""
    fleet.publish("t/web/1")
    fleet.load("t/web", strategy=strategy)
    hosts = fleet.add_hosts(count)
    fleet.until_serving()
    return hosts


def configure(host, text):
    """Apply TOML configuration to the service group without waiting for it to take effect."""
    host.send_command("config apply", group=GROUP, body=text.encode(), wait_s=0)


def list_conflicts(host):
    return json.loads(run(host, "ring", "conflicts", "--json"))


def list_incidents(host):
    return [row["event"] for row in host.send_command("incident list")["incidents"]]


def set_password(host, value, *options):
    run(host, "config", "apply", "--secret", GROUP, "password", "--no-wait", *options, stdin=value)


def list_readers(host):
    """Return the names of the hosts that can decrypt the group's only secret, as last stored."""
    rows = host.send_command("config secret-readers", group=GROUP)["rows"]
    assert len({split_name(row["key"])[0] for row in rows}) == 1
    row = max(rows, key=lambda row: split_name(row["key"]))
    return [name.split()[0] for name in row["hosts"]]
