"""DESCRIBE ME."""

from __future__ import annotations

import json

GROUP = "web.default"


def run(host, *arguments, stdin=""):
    result = host.stead(*arguments, stdin=stdin)
    assert result.returncode == 0, result.stderr
    return result.stdout


def start_web(fleet, strategy="none", count=2):
    fleet.publish("t/web/1")
    fleet.load("t/web", strategy=strategy)
    hosts = fleet.add_hosts(count)
    fleet.until_serving()
    return hosts


def configure(host, text):
    host.ask("config apply", group=GROUP, body=text.encode(), wait_s=0)


def list_conflicts(host):
    return json.loads(run(host, "ring", "conflicts", "--json"))


def list_incidents(host):
    return [row["event"] for row in host.ask("incident list")["incidents"]]


def set_password(host, value, *options):
    run(host, "config", "apply", "--secret", GROUP, "password", "--no-wait", *options, stdin=value)


def list_readers(host):
    (row,) = host.ask("config secret-readers", group=GROUP)["rows"]
    return [name.split()[0] for name in row["hosts"]]
