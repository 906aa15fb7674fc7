"""Lock the project's ring for the operators in stead.toml, and keep them up to date."""

from __future__ import annotations

from msgspec.structs import replace

from stead.project.confirmation import confirm_plan
from stead.project.hosts import Host, Hosts
from steadlib.cli.console import say, warn
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.lock.ssh_keys import compute_fingerprint
from supervisor.model.messages.lock import GetLock, LockStatus, PinOperators
from supervisor.ring.lock.replacement import replace_operators


def pin_on_new_hosts(hosts: Hosts, member: Host, new_hosts: list[Host]) -> None:
    """Lock hosts before they join a locked ring, so that no member can choose their operators."""
    wanted = hosts.project.operators
    if wanted is None or not new_hosts or not wanted.is_locked:
        return
    status = member.send(GetLock())
    if status.locked and not list_changes(status, wanted):
        pin = replace(wanted, generation=max(0, status.generation - 1))  # This excludes old lists.
        for host in new_hosts:
            host.send(PinOperators(pin))


def apply_operators(hosts: Hosts) -> None:
    """Make the ring's lock match the setting. Without the setting, the lock stays as it is."""
    wanted = hosts.project.operators
    if wanted is None:
        return
    host = hosts.configured[0]
    status = host.send(GetLock())
    changes = list_changes(status, wanted)
    if not changes:
        return
    if status.locked:  # Other projects and older clones may name other operators.
        confirm_plan(
            [f"for all projects on these hosts, {line}" for line in changes], yes=hosts.assume_yes
        )
    status = replace_operators(
        lambda request: host.send(request, told=host.say), wanted if wanted.is_locked else None
    )
    names = ", ".join(operator.name for operator in status.operators)
    say(f"the ring is locked for {names}" if status.locked else "the ring is unlocked")
    if status.unconfirmed:
        warn(f"{', '.join(status.unconfirmed)} did not confirm the operators yet")


def list_changes(status: LockStatus, wanted: OperatorList) -> list[str]:
    """Describe how the wanted operators differ from those in effect."""
    if not wanted.is_locked:
        return ["unlock the ring"] if status.locked else []
    current = {
        (row.name, row.role, ",".join(row.groups), row.fingerprint) for row in status.operators
    }
    desired = {
        (entry.name, str(entry.role), ",".join(entry.groups), compute_fingerprint(entry.key))
        for entry in wanted.operators
    }
    changes = [
        f"{verb} the operator {name} ({role} for {groups}, {fingerprint})"
        for verb, rows in (("remove", current - desired), ("add", desired - current))
        for name, role, groups, fingerprint in sorted(rows)
    ]
    if set(status.open_groups) != set(wanted.open_groups):
        changes.append(f"let any host run {', '.join(wanted.open_groups) or 'no group'}")
    return changes
