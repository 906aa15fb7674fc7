"""The results of a project's checks, and which failure explains which.

`stead status`, the alerts and the project page share these rules.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from msgspec.structs import replace

from supervisor.features.projects.copies import FILES, DataLoss, has_copy
from supervisor.features.projects.services import get_archiver_name
from supervisor.fleet.core.project_record import Record
from supervisor.health.core.project_remedies import format_ssh_command
from supervisor.model.backups.backup_state import BACKUP_GRACE_S, BackupState
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.project_checks import (
    RANKS,
    VERDICTS,
    VISITOR_EFFECTS,
    Check,
    CheckKind,
    judge_project,
)
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.verdict import Level

__all__ = ["RANKS", "VERDICTS", "VISITOR_EFFECTS", "Check", "CheckKind", "judge_project"]


CLIENT_EFFECTS: Final = VISITOR_EFFECTS | {
    CheckKind.RELEASE,
    CheckKind.APPLICATION,
    CheckKind.JOB,
    CheckKind.SERVICE,
}
DATA_EFFECTS: Final = CLIENT_EFFECTS | {CheckKind.DATABASE, CheckKind.BACKUP, CheckKind.ARCHIVE}
HOST_EFFECTS: Final = DATA_EFFECTS | {CheckKind.PROXY, CheckKind.PORT, CheckKind.TUNNEL}
HOST_KINDS: Final = (CheckKind.RETURNED_HOST, CheckKind.DATA_HOST, CheckKind.HOST)
# A project can serve for weeks with these, so they do not excuse a release that fails later.
TOLERABLE_KINDS: Final = (CheckKind.DISK, CheckKind.MEMORY, CheckKind.TUNNEL)
COINCIDENCE_S: Final = 300.0
# The failures that each kind explains on its own host.
EFFECTS: Final[Mapping[str, frozenset[CheckKind]]] = {
    CheckKind.RETURNED_HOST: frozenset(CheckKind),
    CheckKind.DATA_HOST: HOST_EFFECTS,
    CheckKind.HOST: HOST_EFFECTS,
    CheckKind.DISK: DATA_EFFECTS | {CheckKind.PROXY},
    CheckKind.MEMORY: DATA_EFFECTS | {CheckKind.PROXY},
    CheckKind.TUNNEL: CLIENT_EFFECTS | {CheckKind.ARCHIVE},
    CheckKind.DATABASE: CLIENT_EFFECTS | {CheckKind.BACKUP, CheckKind.ARCHIVE},
    CheckKind.PROXY: frozenset({CheckKind.PORT, CheckKind.SITE}),
    CheckKind.RELEASE: CLIENT_EFFECTS,
    CheckKind.APPLICATION: VISITOR_EFFECTS,
    CheckKind.RESPONSES: VISITOR_EFFECTS,
}
# The suggested fleet commands that also work in a project's directory, where they accept `--env`.
FORWARDED_COMMAND: Final = re.compile(
    r"stead (?P<arguments>(?:--on \S+ )?(?:why|doctor|svc (?:logs|status|restart|run-once)"
    r"|ring members|rollout status|config history|certificate list)"
    r"(?: [\w.-]+)?(?: --process \S+)?)$"
)
BACKUP_TO_EXAMPLE: Final = 'backup-to = "s3://BUCKET/PREFIX"'


def explains(cause: Check, effect: Check, data_host: str) -> bool:
    """Return whether a failure is to be expected, given another. `data_host` is a login."""
    if cause.kind in HOST_KINDS and effect.kind == CheckKind.TUNNEL and effect.host:
        return True  # The tunnel's service on each host misses that peer.
    if cause.kind in TOLERABLE_KINDS and effect.kind == CheckKind.RELEASE:
        return abs(effect.since - cause.since) <= COINCIDENCE_S
    if effect.kind not in EFFECTS.get(cause.kind, ()):
        return False
    if cause.host in ("", effect.host) or cause.kind in (CheckKind.TUNNEL, CheckKind.RELEASE):
        return True
    # All hosts depend on the databases.
    affects_data = cause.host == data_host and CheckKind.BACKUP in EFFECTS[cause.kind]
    return affects_data and effect.kind in DATA_EFFECTS


def is_same_problem(first: Check, second: Check) -> bool:
    """Return whether two checks examine the same thing, perhaps on different hosts."""
    return bool(first.subject) and (first.kind, first.subject) == (second.kind, second.subject)


def group_by_cause(checks: Iterable[Check], data_host: str) -> list[Check]:
    """Return the checks from worst to best, with each symptom below its cause."""
    unique: dict[tuple[str, str], Check] = {}
    for check in checks:
        unique.setdefault((check.host, check.saw), check)
    levels = list(Level)
    groups: dict[Check, list[Check]] = {}
    for check in sorted(unique.values(), key=lambda item: (levels.index(item.result), item.rank)):
        for cause, symptoms in groups.items():
            is_repeated = is_same_problem(cause, check) and check.result is not Level.PASSED
            is_suspected = (check.kind, check.result) == (CheckKind.ARCHIVE, Level.UNVERIFIED)
            has_failed = check.result is Level.FAILED or is_suspected
            is_effect = has_failed and explains(cause, check, data_host)
            if cause.result is Level.FAILED and (is_repeated or is_effect):
                symptoms.append(check)
                break
        else:
            groups[check] = []
    return [replace(cause, symptoms=tuple(symptoms)) for cause, symptoms in groups.items()]


def build_lost_host_check(
    service: str,
    record: Record,
    login: str,
    survivors: Sequence[str],
    backup: BackupState,
    losses: Sequence[DataLoss] = (),
) -> Check:
    """Describe a host that is off or cut off. `survivors` are the logins of the running hosts."""
    advice = "start or reconnect the host; or, if it is permanently lost, remove it from DNS"
    if login != record.data_login:
        return Check(
            kind=CheckKind.HOST,
            subject=login,
            host=login,
            saw=f"{login} is unreachable",
            advice=f"{advice} and from the project",
            command=record.format_command(service, f"host remove {shlex.quote(login)}"),
        )
    # The first host of a restore gets the data, and the copy host has it already.
    copy_login = record.copy_member.login if record.copy_member else ""
    survivors = sorted(survivors, key=lambda survivor: survivor != copy_login)
    options = "".join(f" --host {shlex.quote(survivor)}" for survivor in survivors)
    source = "the last backup"
    if not backup.place:  # The host has not published its state.
        settings = record.states[-1].settings if record.states else {}
        backup = BackupState(place=settings.get("backup-to", "").strip('"') or "/")
    if has_copy(losses):
        extents = ", ".join(f"{loss.title}: {loss.extent}" for loss in losses)
        source = f"the data (data loss in {extents})"
    elif backup.is_on_data_host:
        source = "from your own copy, because no other host has a backup"
        options += " --from DIR"
    return Check(
        kind=CheckKind.DATA_HOST,
        subject=login,
        host=login,
        saw=f"the host with the data, {login}, is missing",
        advice=f"{advice} and restore {source}",
        command=record.format_command(service, f"restore{options}"),
    )


def check_copies(
    service: str, record: Record, backup: BackupState, losses: Sequence[DataLoss]
) -> list[Check]:
    """Report a project whose data would be lost with its host, although backups are enabled."""
    source = record.source_member
    if source is None or not record.backup_at or not backup.place:
        return []
    if backup.is_on_data_host:
        is_protected = bool(losses) and all(loss.copy for loss in losses)
    else:
        is_protected = bool(backup.saved)
    copied_until = next((loss.saved_until for loss in losses if loss.data == FILES), None)
    is_behind = copied_until is not None and copied_until < backup.saved - BACKUP_GRACE_S
    if is_protected and not (is_behind and backup.is_on_data_host):
        return []
    advice, arguments = "", "backup"  # That command waits for the copy, and reports its problem.
    if record.unfinished_restore:
        advice, arguments = "finish the restore", "up"
    elif backup.is_on_data_host and record.only_login:
        advice, arguments = f"add a line such as {BACKUP_TO_EXAMPLE} to stead.toml, and run", "up"
    elif backup.is_on_data_host and not record.copy_member:
        advice, arguments = "to keep a copy on another host that has enough disk space, run", "up"
    extent = "recent copy" if is_protected else "copy"
    saw = f"the data on {source.login} has no {extent} elsewhere, and would be lost with that host"
    command = record.format_command(service, arguments)
    return [
        Check(kind=CheckKind.COPY, result=Level.AT_RISK, saw=saw, advice=advice, command=command)
    ]


def build_returned_host_check(service: str, record: Record, login: str) -> Check:
    return Check(
        kind=CheckKind.RETURNED_HOST,
        subject=login,
        host=login,
        saw=f"{login} was removed from the project, but is back online with outdated data",
        advice="remove it from DNS, because it cannot serve visitors, and stop it",
        command=record.format_command(service, "up"),
    )


def build_closed_port_check(login: str, port: int, firewall: str, saw: str) -> Check:
    """Describe a web port that is blocked. `firewall` is "" if it is unknown."""
    script = {
        "ufw": f"sudo ufw allow {port}/tcp",
        "firewalld": f"sudo firewall-cmd --permanent --add-port={port}/tcp && "
        "sudo firewall-cmd --reload",
    }.get(firewall)
    return Check(
        kind=CheckKind.PORT,
        subject=f"{login} {port}",
        host=login,
        saw=saw,
        advice=(
            f"allow TCP port {port} in the provider's firewall and in "
            f"{firewall or 'that of the host'} "
            "(or, if it is closed on purpose, set check-from-outside = false in stead.toml)"
        ),
        command=format_ssh_command(login, script) if script else "",
    )


def classify_service(name: str, application: str) -> CheckKind:
    """Return the kind of check that fails if one of a project's services does not serve."""
    return {
        application: CheckKind.APPLICATION,
        f"{application}-backup": CheckKind.BACKUP,
        get_archiver_name(application): CheckKind.ARCHIVE,
        WEB_SERVER: CheckKind.PROXY,
        NETWORK_SERVICE: CheckKind.TUNNEL,
    }.get(name, CheckKind.DATABASE)


def adapt_command(command: str, service: str, record: Record) -> str:
    if command == f"stead rollout rollback {service}.default":
        return record.format_command(service, "rollback")
    return FORWARDED_COMMAND.sub(
        lambda match: record.format_command(service, match["arguments"]), command
    )
