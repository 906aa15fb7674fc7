"""Judge a revision by what keeps the fleet from matching it.

Each such obstacle is a *finding*. Its kind says whether waiting can help, and which exit code
`stead apply` has if it cannot. This module derives the findings about hosts from their reports, and
drift.py adds those about groups and changes.

A *revision* is one published version of the fleet file, which the ring stores as the *declaration*.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum, auto
from typing import Final

from msgspec import Struct

from steadlib.errors import ErrorCode
from steadlib.listing import summarize_names
from steadlib.sentences import join_sentence
from steadlib.spelling import find_nearest
from steadlib.version import OLDEST_VERSION, UPGRADE_THROUGH_OLDEST
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService
from supervisor.model.groups.change_outcome import ChangeCodes, ChangeOutcome, ChangeState

# How long an obstacle must last to end the wait. Each host retries at least once in this time.
PATIENCE_S: Final = 20.0


class Kind(IntEnum):
    """A reason why a fleet has not converged. The first kind decides the outcome."""

    UNDOING = auto()  # A group is being rolled back, or is about to be.
    FAILED = auto()
    BLOCKED = auto()  # The hosts retry or wait, but probably need an operator.
    PENDING = auto()
    UNREACHABLE = auto()
    TOO_OLD = auto()  # A host's version of Stead cannot follow the declaration.
    MANUAL = auto()  # An operator has changed something by hand.
    QUEUED = auto()  # A group waits for its hosts, or for another group to change first.
    UNDONE = auto()  # This decides the exit code, but only after the wait for everything else.
    NOTICE = auto()  # There is nothing to wait for. The verdict decides whether it is a failure.


# The state of the change before and after PATIENCE_S. The command keeps waiting while it is PENDING
# or FAILING, so a failed or blocked host has that long to recover.
STATES: Final = {
    Kind.UNDOING: (ChangeState.FAILING, ChangeState.FAILING),
    Kind.FAILED: (ChangeState.FAILING, ChangeState.FAILED),
    Kind.BLOCKED: (ChangeState.PENDING, ChangeState.UNCONFIRMED),
    Kind.PENDING: (ChangeState.PENDING, ChangeState.PENDING),
    Kind.UNREACHABLE: (ChangeState.UNCONFIRMED, ChangeState.UNCONFIRMED),
    Kind.TOO_OLD: (ChangeState.UNCONFIRMED, ChangeState.UNCONFIRMED),
    Kind.MANUAL: (ChangeState.UNCONFIRMED, ChangeState.UNCONFIRMED),
    Kind.QUEUED: (ChangeState.PENDING, ChangeState.PENDING),
    Kind.UNDONE: (ChangeState.ROLLED_BACK, ChangeState.ROLLED_BACK),
    Kind.NOTICE: (ChangeState.APPLIED, ChangeState.APPLIED),
}


# How an error's sentence about the revision begins. A wait that expires has its own beginning.
VERDICTS: Final = {
    ChangeState.FAILING: "is failing: ",
    ChangeState.FAILED: "has failed: ",
    ChangeState.ROLLED_BACK: "has failed: ",
    ChangeState.UNCONFIRMED: "is incomplete: ",
}


class Finding(Struct, frozen=True, order=True):
    kind: Kind
    text: str
    host: str  # For a finding that is not about a host, this names the group or the service.
    next_step: str = ""
    is_about_config: bool = False  # Whether only a group's configuration was rolled back.
    service: str = ""  # The service, if the finding is about one service on a host.
    need: str = ""  # For the result of a host's check, the `Need` of the requirement.
    topic: str = ""  # The topic of that requirement.


def list_findings(declaration: Declaration, hosts: Sequence[FleetHost]) -> list[Finding]:
    """Return what keeps the hosts from matching the declaration, most important first."""
    known = {host.member_id for host in hosts}
    findings = [
        Finding(Kind.UNREACHABLE, "not in the ring", name, "stead ring members")
        for name, host in declaration.hosts.items()
        if host.member_id not in known
    ]
    for host in hosts:
        findings += examine_host(declaration, host)
    return sorted([*findings, *list_unplaced_services(declaration, hosts)])


def list_unplaced_services(declaration: Declaration, hosts: Sequence[FleetHost]) -> list[Finding]:
    roles = {role for host in hosts for role in host.roles}
    roles.update(*(host.roles for host in declaration.hosts.values()))
    names = sorted(declaration.services.keys() - declaration.list_services(roles))
    return [Finding(Kind.NOTICE, "no host has one of its roles", name) for name in names]


def suggest_member(key: str, declaration: Declaration, hosts: Sequence[FleetHost]) -> str:
    """Return the name of the unlisted member that a key of [hosts] may mean, or ""."""
    if "@" in key:
        return ""  # SSH identifies this host, whatever its name is.
    listed = {host.member_id for host in declaration.hosts.values()}
    unlisted = [host for host in hosts if host.is_reachable and host.member_id not in listed]
    short_name = key.partition(".")[0].casefold()
    for host in unlisted:
        if key == host.address or short_name == host.name.partition(".")[0].casefold():
            return host.name
    return find_nearest(key, (host.name for host in unlisted)) or ""


def format_removal_command(declaration: Declaration, host: FleetHost) -> str:
    """Return the command that takes a lost member out of the ring."""
    # An expulsion alone would leave new AWS instances with the former ring key.
    has_aws_roles = any(map(declaration.get_aws_settings, declaration.roles))
    if host.member_id in declaration.former_hosts and not has_aws_roles:
        return f"stead ring expel --keep-tokens {host.target}"
    return f"stead ring depart {host.target}"


def examine_host(declaration: Declaration, host: FleetHost) -> Iterator[Finding]:
    # A host holds up the command only if it has a role, or can still unload a service.
    is_needed = bool(host.roles or (host.services and host.is_reachable))
    if not (host.is_reachable or is_needed) and host.member_id in declaration.former_hosts:
        command = format_removal_command(declaration, host)
        text = f"unreachable, and not in the file; if it is lost: {command}"
        yield Finding(Kind.NOTICE, text, host.label)
    elif not host.is_reachable:
        hint = "start the host, which then converges by itself, or remove it from the file"
        yield Finding(
            Kind.UNREACHABLE if is_needed else Kind.NOTICE, "unreachable", host.label, hint
        )
    elif not host.is_supported:
        text, hint = f"its Stead is older than {OLDEST_VERSION}", UPGRADE_THROUGH_OLDEST
        yield Finding(Kind.TOO_OLD if is_needed else Kind.NOTICE, text, host.label, hint)
    elif host.problem:
        kind = Kind.FAILED if is_needed else Kind.NOTICE
        yield Finding(kind, host.problem, host.label, f"stead --on {host.target} why fleet")
    elif not host.is_current:
        yield Finding(Kind.PENDING, "waiting for the declaration", host.label, "stead ring status")
    else:
        assigned = declaration.list_services(host.roles)
        for name, service in host.services.items():
            if service.state is not Convergence.CONVERGED:
                kind = _classify(service, is_assigned=name in assigned)
                hint = service.next_step or f"stead --on {host.target} why {name}"
                text = join_sentence(name, service.reason)
                yield Finding(kind, text, host.label, hint, service=name)


def _classify(service: FleetService, *, is_assigned: bool) -> Kind:
    if service.state is Convergence.FAILED:
        return Kind.FAILED
    if service.state is Convergence.PENDING:
        return Kind.BLOCKED if service.is_blocked else Kind.PENDING
    return Kind.MANUAL if service.state is Convergence.MANUAL and is_assigned else Kind.NOTICE


def describe(findings: Sequence[Finding]) -> list[str]:
    """Return one line for each distinct finding, with the hosts that share it."""
    hosts: dict[str, list[str]] = {}
    for finding in findings:
        hosts.setdefault(finding.text, []).append(finding.host)
    return [_name_subjects(names, text) for text, names in hosts.items()]


def _name_subjects(names: Sequence[str], text: str) -> str:
    if len(names) == 1:
        return join_sentence(names[0], text)
    return f"{summarize_names(names)}: {text}"


def summarize_progress(findings: Sequence[Finding]) -> str:
    """Return the most important finding that may still change, or an empty string."""
    lines = describe([finding for finding in findings if finding.kind <= Kind.PENDING])
    if len(lines) > 1:
        return f"{lines[0]} (and {len(lines) - 1} more)"
    return "".join(lines)


def judge(subject: str, findings: Sequence[Finding], lasted_s: float) -> ChangeOutcome:
    """Return the outcome for sorted findings. The first one has had its kind for `lasted_s`."""
    if not findings:
        return ChangeOutcome(ChangeState.APPLIED, subject)
    early, late = STATES[findings[0].kind]
    state = late if lasted_s >= PATIENCE_S else early
    undone = [finding for finding in findings if finding.kind is Kind.UNDONE]
    if undone:  # A rollback decides the outcome, once nothing else is in progress.
        is_waiting = state in (ChangeState.PENDING, ChangeState.FAILING)
        is_waiting &= findings[0].kind is not Kind.QUEUED  # It is queued behind the failure.
        state = ChangeState.FAILING if is_waiting else ChangeState.ROLLED_BACK
    kinds = sorted({finding.kind for finding in findings} - {Kind.NOTICE})
    kinds.sort(key=lambda kind: kind is not Kind.UNDONE)  # The cause stands first.
    lines, hosts = [], {}
    for kind in kinds:
        similar = [finding for finding in findings if finding.kind is kind]
        lines += describe(similar)[:3]
        hosts[kind.name.lower()] = sorted({finding.host for finding in similar})
    codes = ChangeCodes()
    if undone and all(finding.is_about_config for finding in undone):
        codes = ChangeCodes(rolled_back=ErrorCode.CONFIG_ROLLED_BACK)
    next_step = (undone or findings)[0].next_step
    reason = VERDICTS.get(state, "") + "; ".join(lines)
    return ChangeOutcome(state, subject, reason, next_step, codes=codes, data=hosts)
