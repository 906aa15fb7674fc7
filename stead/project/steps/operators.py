"""Lock the project's ring for the operators in stead.toml, and keep them up to date."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from msgspec.structs import replace

from stead import clones
from stead.hosts.confirmation import confirm_plan
from stead.hosts.operator_confirmation import RingHost, await_confirmation, select_unconfirmed
from stead.hosts.ring_settings import list_operator_changes
from stead.project.hosts import Host, Hosts
from stead.project.steps import private_network, tls_keys
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say
from steadlib.errors import ConflictError, DeniedError, SteadError, UnavailableError
from supervisor.base.control.messages import OperatorRole
from supervisor.fleet.core.project_record import Deployment
from supervisor.model.lock.operator_list import matches_any
from supervisor.model.messages.lock import GetLock, LockStatus, PinOperators
from supervisor.model.messages.ring import ListMembers
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.ring.lock.client import KEY_VARIABLE, has_key
from supervisor.ring.lock.replacement import replace_operators

RESTORED: Final = "the restore is complete, so do not repeat it"


def read_lock(hosts: Hosts) -> tuple[LockStatus, Host] | None:
    """Return the state of the ring's lock and the host that reported it, or None if none can."""
    members = [host for host in hosts.connected if host.id in hosts.project_record.hosts]
    for host in members or hosts.configured:
        # The supervisor may be stopped.
        with suppress(UnavailableError):
            return host.send(GetLock()), host
    return None


def require_key(hosts: Hosts, *, is_deployment: bool = False) -> None:
    """Raise DeniedError if the ring is locked and the user has no key for the project.

    Some steps need no signature, so a command could otherwise stop services before it fails.
    A deployment that changes the private network or the hosts of a TLS key also needs a key for
    that group.
    """
    if (lock := read_lock(hosts)) is None:
        return
    status, host = lock
    if not status.locked:
        return
    require_key_for_group(status, hosts.project.group, hosts.project.service)
    if is_deployment and private_network.will_change(hosts, host):
        subject = f"the private network of {hosts.project.service} ({NETWORK_GROUP})"
        require_key_for_group(status, NETWORK_GROUP, subject)
    if is_deployment and tls_keys.will_change(hosts, host):
        subject = f"the TLS keys of {hosts.project.service} ({PROXY_GROUP})"
        require_key_for_group(status, PROXY_GROUP, subject)


def require_key_for_group(status: LockStatus, group: str, subject: str) -> None:
    allowed = [
        row
        for row in status.operators
        if row.role != OperatorRole.VIEW and matches_any(group, row.groups)
    ]
    if not has_key([row.fingerprint for row in allowed]):
        raise DeniedError(
            subject,
            f"can be changed only by {', '.join(row.name for row in allowed)}, "
            "and you have none of their SSH keys",
            next=f"add your key to the agent with ssh-add, or set {KEY_VARIABLE} to its file",
        )


def list_warnings(hosts: Hosts) -> list[str]:
    wanted = hosts.project.operators
    if wanted is None or (lock := read_lock(hosts)) is None:
        return []
    with suppress(ConflictError):  # `stead up` explains why the setting cannot be applied.
        if not list_operator_changes(lock[0], wanted):
            return []
    next_step = f"git pull, then {hosts.project.format_command('up')}"
    return [f"the ring's lock differs from the operators in {PROJECT_FILE}; next: {next_step}"]


def pin_on_new_hosts(hosts: Hosts, member: Host, new_hosts: list[Host]) -> None:
    """Lock hosts before they join a locked ring, so that no member can choose their operators."""
    wanted = hosts.project.operators
    if wanted is None or not new_hosts or not wanted.is_locked:
        return
    status = member.send(GetLock())
    if status.locked and not list_operator_changes(status, wanted):
        pin = replace(wanted, generation=max(0, status.generation - 1))  # This excludes old lists.
        for host in new_hosts:
            host.send(PinOperators(pin))


def apply_operators(hosts: Hosts, checkout: Deployment, *, force: bool) -> None:
    """Make the ring's lock match the setting. Without the setting, the lock stays as it is."""
    wanted = hosts.project.operators
    if wanted is None:
        return
    host = hosts.configured[0]
    status = host.send(GetLock())
    changes = list_operator_changes(status, wanted)
    # After a recovery from lost keys, new hosts need a signed list to accept the ring's state.
    is_recovered = status.pinned and all(other.send(GetLock()).pinned for other in hosts.connected)
    if not changes and not is_recovered:
        return
    if not force:
        reject_outdated_checkout(hosts, checkout)
    # Other projects and older clones may name other operators.
    plan = [f"for all projects on these hosts, {line}" for line in changes if status.locked]

    def review(removals: Sequence[str]) -> None:
        notes = [line for line in removals if line not in changes]
        confirm_plan(plan, yes=hosts.assume_yes, notes=notes)

    status = replace_operators(lambda request: host.send(request, told=host.say), wanted, review)
    hosts.update_record(operators_source=checkout)
    names = ", ".join(operator.name for operator in status.operators)
    say(f"the ring is locked for {names}" if status.locked else "the ring is unlocked")


def await_operators(hosts: Hosts, outcome: str) -> None:
    """Raise UnavailableError unless the hosts confirm the ring's operators in time.

    This does not depend on a change, because an earlier command may have made that.
    """
    if hosts.project.operators is None:
        return
    contact, listed_ids = hosts.configured[0], {host.member_id for host in hosts.configured}

    def fetch_unconfirmed() -> list[RingHost]:
        hosts.snapshots.clear()
        members = (
            RingHost(
                name=row.name,
                label=row.name,
                member_id=row.member,
                is_reachable=row.health in ("alive", "suspect"),
            )
            for row in contact.send(ListMembers()).rows
        )
        return select_unconfirmed(contact.send(GetLock()), members, listed_ids)

    await_confirmation(
        fetch_unconfirmed,
        outcome=outcome,
        next_step="see stead ring operators on one of the hosts, and then run "
        f"{hosts.project.format_command('up')}",
    )


def lock_new_ring(hosts: Hosts, checkout: Deployment) -> SteadError | None:
    """Lock the ring that a restore has formed. A restore leaves an existing ring's lock alone.

    Return any error, so that the restore can be completed first, and need not be repeated.
    """
    if hosts.project.operators is None or hosts.configured[0].send(GetLock()).list_id is not None:
        return None
    try:
        apply_operators(hosts, checkout, force=False)
    except SteadError as error:
        return ConflictError(
            "the ring of the new hosts",
            f"is not locked: {error}; {RESTORED}",
            next=f"as an administrator, run {hosts.project.format_command('up')}",
        )
    return None


def reject_outdated_checkout(hosts: Hosts, checkout: Deployment) -> None:
    """Raise ConflictError if the checkout would undo a newer change of the operators."""
    if (source := hosts.project_record.operators_source) is None:
        return
    if clones.would_undo(hosts.project_dir, checkout, source):
        raise ConflictError(
            PROJECT_FILE,
            f"would revert the operators that {source.by} set from {source.source}, which your "
            "checkout does not include",
            next="git pull; or, to apply your file anyway, add --force",
        )
