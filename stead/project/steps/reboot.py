"""Reboot a project's hosts one at a time. reboot_rules.py makes the decisions.

Before a host reboots, its services take their turns to restart, so that the reboot stays within
`max-unavailable` of every group. The supervisor drains them when systemd stops it.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from stead.project import reboot_rules, running_jobs
from stead.project.hosts import Host, Hosts, map_concurrently
from stead.project.ssh_transport.ssh import Ssh
from stead.project.steps import private_network
from steadlib.errors import ConflictError, ErrorCode, ServiceError, SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.model.messages.supervisor import ReserveTurns

POLL_S: Final = 1.0
# `ufw limit ssh` blocks a client for as long as it opens six connections in 30 seconds.
RECONNECT_S: Final = 7.0
# This prints what programs currently block, such as `s "shutdown:sleep"`. APT blocks shutdowns
# while it installs. `systemctl reboot` either ignores that, or also refuses if anyone is logged in.
READ_INHIBITORS: Final = (
    "busctl get-property org.freedesktop.login1 /org/freedesktop/login1 "
    "org.freedesktop.login1.Manager BlockInhibited || true"
)


def get_service(hosts: Hosts) -> str:
    return "" if hosts.is_fleet else hosts.project.service


def plan_reboots(hosts: Hosts, labels: Sequence[str], wait_s: float) -> tuple[list[str], list[str]]:
    """Return the hosts in the order in which they reboot, and the plan for the user to confirm."""
    services = {host.label: host.services for host in hosts.configured}
    order = reboot_rules.order_hosts(get_service(hosts), labels, services, hosts.data_host.label)
    require_others_serving(hosts, order[0])
    plan = []
    for label in order:
        (host,) = (host for host in hosts.configured if host.label == label)
        plan += running_jobs.plan(running_jobs.select_host(hosts, host), wait_s)
        line = f"{label}: drain and reboot"
        if interrupted := reboot_rules.list_interrupted_services(label, services):
            line += f"; unavailable until it is back: {', '.join(interrupted)}"
        plan.append(line)
    return order, list(dict.fromkeys(plan))


def require_others_serving(hosts: Hosts, label: str) -> None:
    """Raise ConflictError if the project is down on a host other than `label`."""
    for host in hosts.configured:
        down = reboot_rules.list_down_services(get_service(hosts), host.services)
        if down and host.label != label:
            raise ConflictError(
                label,
                f"cannot be rebooted while {host.label} is not serving {', '.join(down)}",
                next=hosts.project.format_command("fleet status" if hosts.is_fleet else "status"),
            )


def reboot_hosts(hosts: Hosts, order: Sequence[str], timeout_s: float) -> None:
    """Reboot the hosts in order, and stop at the first one that does not recover.

    A host loses its lock when it reboots. The lock is not taken again, because that could deadlock
    with another command, which the locks of the remaining hosts keep waiting anyway.
    """
    for index, label in enumerate(order):
        untouched = order[index:]
        try:
            position = [host.label for host in hosts.configured].index(label)
            host = hosts.configured[position]
            map_concurrently(hosts.configured, Host.refresh_services)
            require_others_serving(hosts, label)
            jobs = running_jobs.select_host(hosts, host)
            running_jobs.wait(jobs, timeout_s)  # Reserved turns would block other restarts.
            reserve_turns(hosts, host, timeout_s)
            running_jobs.finish(jobs, timeout_s)  # Another run may have begun in the meantime.
            reserve_turns(hosts, host, timeout_s)  # The reservation expires during a long wait.
            require_no_inhibitor(host.ssh)
            # Another host may have failed during the wait.
            map_concurrently(hosts.configured, Host.refresh_services)
            require_others_serving(hosts, label)
            deadline = time.monotonic() + timeout_s
            reboot(host, deadline)
            untouched = order[index + 1 :]
            hosts.configured[position] = wait_until_recovered(hosts, host, deadline)
        except SteadError as error:
            error.data |= {"rebooted": list(order[:index]), "remaining": list(untouched)}
            if untouched:
                resume = f"{hosts.project.format_command('host reboot')} {' '.join(untouched)}"
                error.next = f"{error.next}; then {resume}" if error.next else resume
            raise


def reserve_turns(hosts: Hosts, host: Host, timeout_s: float) -> None:
    try:
        host.send(ReserveTurns(wait_s=timeout_s), told=host.say)
    except SteadError as error:
        if error.error_code != ErrorCode.UNKNOWN_COMMAND:
            raise
        raise ConflictError(
            host.label,
            "runs a version of Stead that is too old for this command",
            next=hosts.project.format_command("apply fleet.toml" if hosts.is_fleet else "up"),
        ) from None


def require_no_inhibitor(ssh: Ssh) -> None:
    """Raise ConflictError if a program on the host must not be interrupted."""
    if re.search(r'(?m)^s "[^"]*\bshutdown\b', ssh.run(READ_INHIBITORS)):
        raise ConflictError(
            ssh.login.label,
            "runs a program that blocks a reboot, such as a package upgrade",
            next="wait until systemd-inhibit --list --mode=block on the host no longer shows it",
        )


def reboot(host: Host, deadline: float) -> None:
    """Reboot a host, and wait until it accepts logins again."""
    boot_id = read_boot_id(host.ssh)
    host.say("draining and rebooting")
    with suppress(UnavailableError):  # The shutdown may close the connection first.
        host.ssh.run("systemctl reboot")
    wait_for_boot(host.ssh, boot_id, deadline)


def wait_until_recovered(hosts: Hosts, host: Host, deadline: float) -> Host:
    """Wait until a rebooted host's services are healthy, and return a new connection to it."""
    host.say("has booted; waiting for its services")
    rebooted = Host(host.ssh)
    hosts.callback(rebooted.close)
    for _ in poll_until(deadline, POLL_S):
        pending = ["the supervisor"]
        with suppress(UnavailableError):
            rebooted.refresh_services()
            pending = reboot_rules.list_unrecovered_services(
                get_service(hosts), host.services, rebooted.services
            )
            if not pending and not private_network.are_links_up(hosts, rebooted):
                pending = ["the private network"]
        if not pending:
            host.say("is healthy")
            return rebooted
    has_failed = reboot_rules.has_failed(rebooted.services, pending)
    raise (ServiceError if has_failed else UnavailableError)(
        host.label,
        f"has rebooted, but these did not become healthy in time: {', '.join(pending)}",
        next=hosts.project.format_command("fleet status" if hosts.is_fleet else "status"),
    )


def read_boot_id(ssh: Ssh) -> str:
    # Login scripts may print text before the command's output.
    return ssh.run("cat /proc/sys/kernel/random/boot_id", as_root=False).strip().split("\n")[-1]


def wait_for_boot(ssh: Ssh, old_boot_id: str, deadline: float) -> None:
    for _ in poll_until(deadline, RECONNECT_S):
        cause = "it has not shut down"
        try:
            if read_boot_id(ssh) not in ("", old_boot_id):
                return
        except SteadError as error:  # sshd also denies logins during a shutdown or a boot.
            cause = error.cause
    raise UnavailableError(
        ssh.login.label,
        f"did not come back from its reboot in time: {cause}",
        next="check the host's console",
    )
