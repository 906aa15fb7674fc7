"""Reboot hosts one at a time. reboot_rules.py makes the decisions.

Before a host reboots, its services take their turns to restart, so that the reboot stays within
`max-unavailable` of every group. The supervisor drains them when systemd stops it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from typing import Final

from msgspec import Struct

from stead.hosts import reboot_rules, running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.login import Login
from stead.hosts.ssh import Ssh
from steadlib.errors import (
    ConflictError,
    NotFoundError,
    ServiceError,
    SteadError,
    UnavailableError,
)
from steadlib.linux.reboots import READ_INHIBITORS, blocks_shutdown
from steadlib.polling import poll_until
from steadlib.spelling import did_you_mean
from supervisor.model.messages.supervisor import ReserveTurns

POLL_S: Final = 1.0
# This allows for the drain, the firmware of a physical server and the recovery of a database.
REBOOT_TIMEOUT_S: Final = 900.0
# `ufw limit ssh` blocks a client for as long as it opens six connections in 30 seconds.
RECONNECT_S: Final = 7.0


class RebootedHosts(Struct, kw_only=True):
    """All hosts of a project or a fleet, and what a reboot must know about them.

    Attributes:
        members: The connections, each of which is replaced after its host's reboot.
        service: A project's application. It is empty for a fleet, whose services all count.
        last_label: The host that reboots last, because the others depend on its data.
        select_jobs: Returns the services whose jobs a host's reboot would interrupt.
        are_links_up: Returns whether a host has rejoined the private network, if there is one.
    """

    members: list[HostConnection]
    cleanup: ExitStack
    file: str
    service: str = ""
    last_label: str = ""
    status_command: str
    reboot_command: str
    lock: Callable[[], None]
    select_jobs: Callable[[HostConnection, float], running_jobs.Scope]
    are_links_up: Callable[[HostConnection], bool] = lambda _: True


def confirm_and_reboot(
    hosts: RebootedHosts, names: Sequence[str], wait_s: float, *, yes: bool
) -> list[str]:
    """Reboot the named hosts, or all of them, and return their labels in order."""
    known_labels = [host.label for host in hosts.members]
    by_name = {host.shown_name: host.label for host in hosts.members}
    named = (by_name.get(name) or Login.parse(name).label for name in names)
    labels = list(dict.fromkeys(named)) or known_labels
    for label in labels:
        if label not in known_labels:
            cause = f"is not in {hosts.file}{did_you_mean(label, by_name)}"
            raise NotFoundError(f"host {label}", cause)
    order, plan = plan_reboots(hosts, labels, wait_s)
    confirm_plan(plan, yes=yes)
    hosts.lock()
    reboot_hosts(hosts, order, wait_s)
    return order


def plan_reboots(
    hosts: RebootedHosts, labels: Sequence[str], wait_s: float
) -> tuple[list[str], list[str]]:
    """Return the hosts in the order in which they reboot, and the plan for the user to confirm."""
    services = {host.label: host.services for host in hosts.members}
    order = reboot_rules.order_hosts(hosts.service, labels, services, hosts.last_label)
    require_others_serving(hosts, order[0])
    plan = []
    for label in order:
        (host,) = (host for host in hosts.members if host.label == label)
        plan += running_jobs.plan(hosts.select_jobs(host, wait_s))
        line = f"{host.shown_name}: drain and reboot"
        if interrupted := reboot_rules.list_interrupted_services(label, services):
            line += f"; unavailable until it is back: {', '.join(interrupted)}"
        plan.append(line)
    return order, list(dict.fromkeys(plan))


def require_others_serving(hosts: RebootedHosts, label: str) -> None:
    """Raise ConflictError if a service is down on a host other than `label`."""
    for host in hosts.members:
        down = reboot_rules.list_down_services(hosts.service, host.services)
        if down and host.label != label:
            raise ConflictError(
                label,
                f"cannot be rebooted while {host.shown_name} is not serving {', '.join(down)}",
                next=hosts.status_command,
            )


def reboot_hosts(hosts: RebootedHosts, order: Sequence[str], wait_s: float) -> None:
    """Reboot the hosts in order, and stop at the first one that does not recover.

    A host loses its lock when it reboots. The lock is not taken again, because that could deadlock
    with another command, which the locks of the remaining hosts keep waiting anyway.
    """
    timeout_s = wait_s or REBOOT_TIMEOUT_S  # A wait of 0 concerns only the jobs.
    for index, label in enumerate(order):
        untouched = order[index:]
        try:
            position = [host.label for host in hosts.members].index(label)
            host = hosts.members[position]
            map_concurrently(hosts.members, HostConnection.refresh_services)
            require_others_serving(hosts, label)
            jobs = hosts.select_jobs(host, wait_s)
            running_jobs.finish(jobs)  # Reserved turns would block other restarts.
            reserve_turns(host, timeout_s)
            running_jobs.finish(jobs)  # Another run may have begun in the meantime.
            reserve_turns(host, timeout_s)  # The reservation expires during a long wait.
            require_no_inhibitor(host.ssh)
            # Another host may have failed during the wait.
            map_concurrently(hosts.members, HostConnection.refresh_services)
            require_others_serving(hosts, label)
            deadline = time.monotonic() + timeout_s
            reboot(host, deadline)
            untouched = order[index + 1 :]
            hosts.members[position] = wait_until_recovered(hosts, host, deadline)
        except SteadError as error:
            error.data |= {"rebooted": list(order[:index]), "remaining": list(untouched)}
            resume = f"{hosts.reboot_command} {' '.join(untouched)}"
            if isinstance(error, running_jobs.JobsRunningError):
                error.next = running_jobs.advise(resume)
            elif untouched:
                error.next = f"{error.next}; then {resume}" if error.next else resume
            raise


def require_no_inhibitor(ssh: Ssh) -> None:
    """Raise ConflictError if a program on the host must not be interrupted."""
    if blocks_shutdown(ssh.run(READ_INHIBITORS)):
        raise ConflictError(
            ssh.login.label,
            "runs a program that blocks a reboot, such as a package upgrade",
            next="wait until systemd-inhibit --list --mode=block on the host no longer shows it",
        )


def reboot(host: HostConnection, deadline: float) -> None:
    """Reboot a host, and wait until it accepts logins again."""
    boot_id = read_boot_id(host.ssh)
    host.say("draining and rebooting")
    with suppress(UnavailableError):  # The shutdown may close the connection first.
        host.ssh.run("systemctl reboot")
    wait_for_boot(host.ssh, boot_id, deadline)


def wait_until_recovered(
    hosts: RebootedHosts, host: HostConnection, deadline: float
) -> HostConnection:
    """Wait until a rebooted host's services are healthy, and return a new connection to it."""
    host.say("has booted; waiting for its services")
    rebooted = HostConnection(host.ssh)
    hosts.cleanup.callback(rebooted.close)
    for _ in poll_until(deadline, POLL_S):
        pending = ["the supervisor"]
        with suppress(UnavailableError):
            rebooted.refresh_services()
            pending = reboot_rules.list_unrecovered_services(
                hosts.service, host.services, rebooted.services
            )
            if not pending and not hosts.are_links_up(rebooted):
                pending = ["the private network"]
        if not pending:
            host.say("is healthy")
            return rebooted
    has_failed = reboot_rules.has_failed(rebooted.services, pending)
    raise (ServiceError if has_failed else UnavailableError)(
        host.label,
        f"has rebooted, but these did not become healthy in time: {', '.join(pending)}",
        next=hosts.status_command,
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


def reserve_turns(host: HostConnection, timeout_s: float) -> None:
    host.send(ReserveTurns(wait_s=timeout_s), told=host.say)
