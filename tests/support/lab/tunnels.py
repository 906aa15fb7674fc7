"""DESCRIBE ME."""

from __future__ import annotations

import subprocess

from tests.support.lab.lab import Lab


def ip(lab: Lab, host: str, command: str) -> str:
    argv = ["nsenter", f"--net={lab.get_namespace(host)}", "ip", *command.split()]
    return subprocess.check_output(argv, text=True)


def list_clients(lab: Lab, host: str) -> set[str]:
    rules = lab.run(host, "cat /hab/svc/greeter-postgresql/config/pg_hba.conf").stdout
    addresses = {line.split()[3] for line in rules.splitlines() if line.startswith("host")}
    return {address.removesuffix("/32") for address in addresses} - {"127.0.0.1"}


def list_tunnel_addresses(lab: Lab, *hosts: str) -> set[str]:
    return {ip(lab, host, "-br -4 address show stead0").split()[2].split("/")[0] for host in hosts}
