"""Helpers that inspect the private network, a WireGuard tunnel between a project's hosts."""

from __future__ import annotations

import re
import subprocess

from tests.support.lab.lab import Lab
from tests.support.lab.status import read_services


def run_ip(lab: Lab, host: str, command: str) -> str:
    """Run an `ip` command in a host's network namespace, and return its output."""
    argv = ["nsenter", f"--net={lab.get_namespace(host)}", "ip", *command.split()]
    return subprocess.check_output(argv, text=True)


def list_database_clients(lab: Lab, host: str) -> set[str]:
    """Return the remote addresses from which PostgreSQL on a host accepts connections."""
    rules = lab.run(host, "cat /hab/svc/greeter-postgresql/config/pg_hba.conf").stdout
    addresses = {line.split()[3] for line in rules.splitlines() if line.startswith("host")}
    return {address.removesuffix("/32") for address in addresses} - {"127.0.0.1"}


def read_database_address(lab: Lab, host: str) -> str:
    """Return the IP address in the DATABASE_URL of the application's process on a host, or ""."""
    pid = read_services(lab, host)["greeter"]["pid"]
    environment = lab.run(host, f"cat /proc/{pid}/environ").stdout
    match = re.search(r"DATABASE_URL=[^@]*@([^:]*):", environment)
    return match[1] if match else ""


def list_tunnel_addresses(lab: Lab, *hosts: str) -> set[str]:
    """Return the IPv4 addresses of the hosts' WireGuard interfaces."""
    return {
        run_ip(lab, host, "-br -4 address show stead0").split()[2].split("/")[0] for host in hosts
    }
