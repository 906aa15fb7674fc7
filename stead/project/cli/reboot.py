"""Run `stead host reboot` on connected hosts. stead/fleet/ssh/cli.py declares the command."""

from __future__ import annotations

from typing import Final

from stead.project.configuration.project_file import Login
from stead.project.confirmation import confirm_plan
from stead.project.hosts import Hosts
from stead.project.steps.reboot import plan_reboots, reboot_hosts
from steadlib.cli.console import show_outcome
from steadlib.errors import NotFoundError
from steadlib.spelling import did_you_mean

# This allows for the drain, the firmware of a physical server and the recovery of a database.
REBOOT_TIMEOUT_S: Final = 900.0


def confirm_and_reboot(
    hosts: Hosts,
    file: str,
    names: tuple[str, ...],
    wait_s: float | None,
    *,
    yes: bool,
    as_json: bool,
) -> None:
    known_labels = [login.label for login in hosts.project.hosts]
    labels = list(dict.fromkeys(Login.parse(name).label for name in names)) or known_labels
    for label in labels:
        if label not in known_labels:
            cause = f"is not in {file}{did_you_mean(label, known_labels)}"
            raise NotFoundError(f"host {label}", cause)
    hosts.require_all_connected("no host is rebooted while one is missing")
    order, plan = plan_reboots(hosts, labels, wait_s or REBOOT_TIMEOUT_S)
    confirm_plan(plan, yes=yes)
    hosts.lock("host reboot")
    reboot_hosts(hosts, order, wait_s or REBOOT_TIMEOUT_S)
    show_outcome({"rebooted": order}, f"rebooted {', '.join(order)}", as_json=as_json)
