"""The `stead host reboot` command."""

from __future__ import annotations

from typing import Final

import click

from stead.project.cli.operate import connect_hosts
from stead.project.cli.options import env_option, yes_option
from stead.project.configuration.project_file import PROJECT_FILE, Login
from stead.project.confirmation import confirm_plan
from stead.project.steps.reboot import plan_reboots, reboot_hosts
from steadlib.cli import declare
from steadlib.cli.console import show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import NotFoundError
from steadlib.spelling import did_you_mean
from supervisor.cli.options import seconds_option

# This allows for the drain, the firmware of a physical server and the recovery of a database.
REBOOT_TIMEOUT_S: Final = 900.0


@declare.command(
    "host reboot",
    "Drain and reboot this project's hosts, one at a time",
    affects_others=True,
    synonyms="restart",
)
@click.argument("names", nargs=-1, metavar="[HOST]...")
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS each for a host's jobs, its turn and its recovery [default: 900].",
    minimum=1,
)
@env_option
@yes_option
@json_option
def reboot(
    names: tuple[str, ...], wait_s: float | None, environment: str, *, yes: bool, as_json: bool
) -> None:
    """Reboot the given hosts, or all hosts of the project, one at a time.

    Each host finishes its jobs and requests first, and the next one follows when its services are
    healthy again. The command refuses to reboot a host while another one is down, and stops at the
    first host that does not recover. The plan lists the services that will be unavailable, such as
    a database.

    \b
    Examples:
      stead host reboot
      stead host reboot web2.example.org --yes
    """
    with connect_hosts(environment, is_quiet=True) as hosts:
        known_labels = [login.label for login in hosts.project.hosts]
        labels = list(dict.fromkeys(Login.parse(name).label for name in names)) or known_labels
        for label in labels:
            if label not in known_labels:
                cause = f"is not in {PROJECT_FILE}{did_you_mean(label, known_labels)}"
                raise NotFoundError(f"host {label}", cause)
        hosts.require_all_connected("no host is rebooted while one is missing")
        order, plan = plan_reboots(hosts, labels, wait_s or REBOOT_TIMEOUT_S)
        confirm_plan(plan, yes=yes)
        hosts.lock("host reboot")
        reboot_hosts(hosts, order, wait_s or REBOOT_TIMEOUT_S)
        show_outcome({"rebooted": order}, f"rebooted {', '.join(order)}", as_json=as_json)
