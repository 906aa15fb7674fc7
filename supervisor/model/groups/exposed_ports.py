"""Decide whether a service listens on the ports that its package exposes.

This is the health check of a service that declares no probe. It reads the kernel's socket tables
and opens no connection, because a plan states neither a port's protocol nor its address.

- A package records only the default number of an exposed port. The port in effect is the value of
  the export with that default. An export that is 0, or no port at all, is turned off.
- Every port must be open. For a Habitat plan one is enough, because `pkg_exposes` commonly lists
  the ports of optional features too.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from hart.metafiles import port_number
from supervisor.model.groups.web_table import choose_web_port


def resolve_exposed_ports(
    exposes: Sequence[int], *, defaults: Mapping[str, object], exports: Mapping[str, object]
) -> list[int]:
    """Return the exposed ports in effect, given the default and the configured exports."""
    ports = []
    for default_port in exposes:
        candidates = {
            name: exports.get(name, 0)
            for name, value in defaults.items()
            if port_number(str(value)) == default_port
        }
        if port := choose_web_port(candidates):  # Several exports may have the same default.
            ports.append(port)
    return list(dict.fromkeys(ports))


def describe_closed_ports(problems: Mapping[int, str], *, needs_all: bool) -> str:
    """Return why the check fails, or "". `problems` has an empty text for each open port."""
    reasons = [reason for reason in problems.values() if reason]
    is_any_open = len(reasons) < len(problems)
    if is_any_open and not needs_all:
        return ""
    return "; ".join(reasons)
