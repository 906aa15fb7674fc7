"""Perform this host's part of a cutover, the switch from live data to restored data.

`stead.project.backups.cutover_rules` describes the protocol. To settle a cutover means to either
complete it or roll it back. One host, the coordinator, decides the outcome and announces it to the
others as a file in the ring, which replicates it by gossip. Each host keeps a journal file with
everything that it needs for a rollback.

The client is the `stead restore` command, which holds a lock on each host. Normally it settles each
host when it finishes. If the client disconnects, the host's lock is released, and the next process
to acquire the lock settles the cutover before doing anything else. A systemd unit waits for the
lock from the start of the cutover, and does so again after a reboot.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from operator import itemgetter
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from stead.agent.channel import Channel
from stead.agent.lock import take_lock
from stead.hosts.operations import ListVersions
from stead.hosts.preflight import PROGRAM
from stead.hosts.protocol import JOURNAL_FILE, LOCK_PATH
from stead.project.agent import group_state, projects
from stead.project.agent.backup_and_restore import staging
from stead.project.agent_protocol import operations
from stead.project.backups.cutover_rules import (
    Announcement,
    FormerService,
    Journal,
    Outcome,
    decide_as_coordinator,
    should_roll_back_alone,
    undo_own_writes,
)
from stead.project.stored_options import read_options
from steadlib.cli.console import say
from steadlib.errors import NotFoundError, SteadError
from steadlib.files import fsync_dir, write_atomic
from steadlib.messages import from_plain, to_plain
from steadlib.polling import poll_until
from supervisor.backups import work_directory
from supervisor.backups.data_directory import Exchange
from supervisor.backups.databases import is_loaded
from supervisor.base import clock
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send
from supervisor.features.projects.data_marks import DataMark, iter_marks
from supervisor.features.projects.services import (
    OUTCOMES_GROUP,
    list_project_groups,
    select_project_services,
)
from supervisor.model.messages.deploy import IgnoreLostMembers
from supervisor.model.messages.file import RemoveFile, UploadFile
from supervisor.model.messages.host_file import GetGroupDocuments, GetHostState
from supervisor.model.messages.ring import ListMembers
from supervisor.model.messages.service import LoadService, LoadSpec, StartService, UnloadService
from supervisor.model.messages.service_status import GetStatus
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.storage.project_paths import PROJECTS_DIR
from supervisor.systemd.host_setup import run_system_command
from supervisor.systemd.systemd_unit import SELINUX_LAUNCHER

SERVICE_TIMEOUT_S: Final = 300  # The timeout for starting or stopping a service.
# The timeout for resuming a service after a rollback. It is short because an application that has
# lost its database never becomes ready, and waiting holds the lock that the next restore needs.
RESUME_TIMEOUT_S: Final = 30
GOSSIP_TIMEOUT_S: Final = 30.0
# The maximum number of versions in an announcement, which is subject to the file size limit.
VERSIONS_MAX: Final = 100
POLL_S: Final = 0.5
UNIT_PATH: Final = Path("/etc/systemd/system/stead-restore.service")
UNIT_TEXT: Final = f"""[Unit]
Description=Complete or roll back an interrupted stead restore
After=stead.service
ConditionPathExistsGlob={PROJECTS_DIR}/*/{JOURNAL_FILE}

[Service]
ExecStart={SELINUX_LAUNCHER} {PROGRAM} agent --settle-restores
Restart=on-failure
RestartSec=10

[Install]
WantedBy=multi-user.target
"""


def read_journal(service: str) -> Journal | None:
    path = Path(PROJECTS_DIR, service, JOURNAL_FILE)
    if not path.exists():
        return None
    return from_plain(json.loads(path.read_bytes()), Journal, thing=str(path))


def write_journal(service: str, journal: Journal) -> Journal:
    write_atomic(
        Path(PROJECTS_DIR, service, JOURNAL_FILE),
        json.dumps(to_plain(journal)).encode(),
        mode=0o600,
    )
    return journal


def begin_cutover(request: operations.BeginCutover) -> None:
    """Record the state needed for a rollback and start the unit that waits for the lock."""
    specs = send(GetHostState()).services
    status_by_service = {row.service: row for row in send(GetStatus())}
    journal = Journal(
        id=request.name,
        by=request.by,  # The user who started the restore.
        restore=request.restore,
        lost_members=request.lost_members,
        boot_id=read_boot_id(),
        coordinator=request.coordinator,
        is_coordinator=request.coordinator == send(GetSupervisorStatus()).member_id,
        load=request.load,  # The command that starts the application with the restored data.
        services=[
            FormerService(
                name=name,
                spec=specs[name],
                release=status_by_service[name].release or "",
                desired=status_by_service[name].desired or "",
                state=status_by_service[name].state,
            )
            for name in reversed(select_project_services(request.service, status_by_service))
            if name in specs
        ],
        groups={
            group: group_state.take_checkpoint(group)
            for group in list_project_groups(request.service)
        },
        record=projects.read_raw_record(request.service),
        emptied_services=[
            mark.service for mark in iter_marks(ROOT.path, request.service) if mark.is_emptied
        ],
    )
    if not UNIT_PATH.exists() or UNIT_PATH.read_text() != UNIT_TEXT:
        write_atomic(UNIT_PATH, UNIT_TEXT.encode())
    # Enable the unit before writing the journal, so that no journal is left unsettled by a reboot.
    run_system_command("systemctl", "enable", UNIT_PATH.name)
    write_journal(request.service, journal)
    run_system_command("systemctl", "restart", UNIT_PATH.name)
    ignore_members(journal, journal.lost_members)


def ignore_members(journal: Journal, members: Sequence[str]) -> None:
    """Let settings take effect without a rollout that would wait for these lost members."""
    if journal.lost_members:
        send(IgnoreLostMembers(groups=list(journal.groups), members=list(members)))


def exchange_data(request: operations.ExchangeData) -> list[str]:
    """Swap in the staged data and return the directories that hold the replaced data.

    The project's services must not be running.
    """
    journal = read_journal(request.service)
    area = staging.open_area(request.service)
    archive_name = f"before-restore-{clock.format_timestamp(clock.wall())}"
    assert journal is not None
    exchanges = [
        Exchange(
            data=directory.path,
            staged=area.get_staged_path(directory),
            former=directory.make_replaced_data_dir() / archive_name / directory.name,
        )
        for directory in area.directories
        if area.get_staged_path(directory).exists()
    ]
    # Record the swaps before applying them, so that a rollback can undo a partial swap.
    paths = [exchange.to_stored() for exchange in exchanges]
    journal = write_journal(request.service, replace(journal, exchanges=paths))
    for exchange in exchanges:
        exchange.apply()
    for directory in area.directories:  # The backup may be from before the service's first file.
        DataMark(ROOT.path, request.service, directory.name).remove()
    write_journal(request.service, replace(journal, is_exchanged=True))
    archives = {exchange.former.parent for exchange in exchanges if any(exchange.former.iterdir())}
    return sorted(str(work_directory.unpin(archive)) for archive in archives)


def settle_cutover(request: operations.SettleCutover, channel: Channel) -> Outcome:
    """Complete or roll back the cutover on this host, and return the outcome.

    The request to the coordinator carries no outcome, because the coordinator decides it.
    """
    if (journal := read_journal(request.service)) is None:
        return request.outcome or Outcome.ROLLED_BACK
    if not journal.is_coordinator:
        # Wait for the announcement, because any rolled-back settings arrive with it.
        await_outcome(journal, timeout_s=GOSSIP_TIMEOUT_S)
    outcome = request.outcome or decide_outcome(request.service, journal, wait_s=0)
    return settle(request.service, journal, outcome, channel.say)


def withdraw_outcome(request: operations.WithdrawOutcome) -> None:
    """Remove an announcement that all hosts have acted on."""
    with suppress(NotFoundError):
        send(RemoveFile(group=OUTCOMES_GROUP, name=request.name))


def settle_when_unlocked() -> None:
    """Wait for the command that began a cutover to exit, then settle any unfinished cutover."""
    take_lock(LOCK_PATH, "an interrupted restore to be completed or rolled back", say)
    settle_abandoned(say)


def settle_abandoned(report: Callable[[str], None]) -> None:
    """Settle every cutover on this host whose client has disconnected."""
    for service in sorted(
        path.parent.name for path in Path(PROJECTS_DIR).glob(f"*/{JOURNAL_FILE}")
    ):
        journal = read_journal(service)
        assert journal is not None
        send(GetSupervisorStatus(), starts_s=SERVICE_TIMEOUT_S)  # Wait for the supervisor to start.
        if journal.is_coordinator:
            await_outcome_after_reboot(journal)
            outcome = decide_outcome(service, journal, wait_s=SERVICE_TIMEOUT_S)
        elif journal.outcome:
            outcome = Outcome(journal.outcome)
        elif (announced_outcome := await_outcome(journal)) is not None:
            outcome = announced_outcome
        else:  # The coordinator is lost, so this host takes over its part of the rollback.
            outcome = Outcome.ROLLED_BACK
            revert_groups(journal)
            announce_outcome(journal, outcome)
        settle(service, journal, outcome, report)
        report(f"the interrupted restore of {service} was {outcome}")


def await_outcome_after_reboot(journal: Journal) -> None:
    """After a reboot, wait for gossip to deliver any outcome that other hosts decided meanwhile."""
    if journal.boot_id == read_boot_id() or len(send(ListMembers()).rows) < 2:
        return
    deadline = time.monotonic() + GOSSIP_TIMEOUT_S
    for _ in poll_until(deadline, POLL_S):
        if read_announcement(journal) is not None:
            break


def read_boot_id() -> str:
    """Return a value that changes whenever the host restarts, even if the host is a container."""
    # The start time of PID 1 is field 22. The fields after the command name begin with field 3.
    fields_after_name = Path("/proc/1/stat").read_text().rpartition(")")[2].split()
    init_start_time = fields_after_name[22 - 3]
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return f"{boot_id} {init_start_time}"


def decide_outcome(service: str, journal: Journal, *, wait_s: float) -> Outcome:
    """Decide the outcome as the coordinator, waiting up to `wait_s` for the application."""
    ready_release = ""
    if journal.is_exchanged and not journal.outcome and is_loaded(service):
        with suppress(SteadError):
            (row,) = send(GetStatus(name=service, wait_s=wait_s))
            ready_release = (row.release or "") if row.ready else ""
    announcement = read_announcement(journal)
    return decide_as_coordinator(
        journal, announcement.outcome if announcement else None, ready_release=ready_release
    )


def read_announcement(journal: Journal) -> Announcement | None:
    content = send(GetGroupDocuments(group=OUTCOMES_GROUP)).files.get(journal.id)
    return from_plain(json.loads(content), Announcement, thing=journal.id) if content else None


def announce_outcome(journal: Journal, outcome: Outcome) -> None:
    """Publish the outcome, along with the versions of the most frequently changed settings.

    The other hosts wait for gossip to deliver these versions before they act on the outcome.
    """
    versions = {
        key: version
        for key, version in projects.list_document_versions(ListVersions()).items()
        if is_setting(key, journal)
    }
    # A version counts the changes to a setting.
    highest_first = sorted(versions.items(), key=itemgetter(1), reverse=True)
    highest_versions = dict(highest_first[:VERSIONS_MAX])
    content = json.dumps(to_plain(Announcement(outcome, highest_versions))).encode()
    send(UploadFile(group=OUTCOMES_GROUP, name=journal.id, data=content, by=journal.by, wait_s=0))


def is_setting(key: str, journal: Journal) -> bool:
    """Return whether a key of the form `group/GROUP/KIND/…` is a setting of the project."""
    parts = key.split("/")
    return parts[1] in journal.groups and parts[2] in ("config", "secret", "file")


def await_outcome(journal: Journal, timeout_s: float = float("inf")) -> Outcome | None:
    """Wait for the announcement and the settings it lists, then return the outcome.

    Return None if the coordinator is lost or `timeout_s` elapses without an announcement.
    """
    started = last_seen = time.monotonic()
    while (announcement := read_announcement(journal)) is None:
        now = time.monotonic()
        if any(
            row.member == journal.coordinator and row.health == "alive"
            for row in send(ListMembers()).rows
        ):
            last_seen = now
        if now - started > timeout_s or should_roll_back_alone(now - started, now - last_seen):
            return None
        time.sleep(POLL_S)
    deadline = time.monotonic() + GOSSIP_TIMEOUT_S
    for _ in poll_until(deadline, POLL_S):
        versions = projects.list_document_versions(ListVersions())
        if not is_behind(versions, announcement.versions):
            break
    return announcement.outcome


def is_behind(local_versions: Mapping[str, int], required_versions: Mapping[str, int]) -> bool:
    return any(local_versions.get(key, -1) < version for key, version in required_versions.items())


def settle(
    service: str, journal: Journal, outcome: Outcome, report: Callable[[str], None]
) -> Outcome:
    """Complete or roll back the cutover according to `outcome`.

    Every step is idempotent, and the journal is only removed once all of them are done.
    """
    journal = write_journal(service, replace(journal, outcome=outcome))
    if outcome is Outcome.ROLLED_BACK:
        journal = roll_back(service, journal, report)
    ignore_members(journal, ())
    if journal.is_coordinator and read_announcement(journal) is None:
        announce_outcome(journal, outcome)
    if outcome is Outcome.ROLLED_BACK:
        resume_services(journal.services, report)
    elif journal.load:  # A host that is leaving the project has no command to load it.
        _start_restored_application(service, journal, report)
    Path(PROJECTS_DIR, service, JOURNAL_FILE).unlink()
    fsync_dir(Path(PROJECTS_DIR, service))
    staging.discard_staged_backup(operations.DiscardStaged(service))
    return outcome


def _start_restored_application(
    service: str, journal: Journal, report: Callable[[str], None]
) -> None:
    """Load the application. The coordinator also resumes the project's other services."""
    _, _, ident, *options = journal.load  # The arguments are `svc load IDENT OPTIONS…`.
    try:
        if not is_loaded(service):
            send(LoadService(ident=ident, options=read_options(options)))
    except SteadError as error:
        report(f"warning: {service} could not be loaded: {error}")
    if journal.is_coordinator:
        other_services = [entry for entry in journal.services if entry.name != service]
        resume_services(other_services, report)


def roll_back(service: str, journal: Journal, report: Callable[[str], None]) -> Journal:
    """Revert the data, the settings and the project's deployment record.

    The services are not started.
    """
    if journal.exchanges or journal.is_exchanged:  # The data swap has at least begun.
        if is_loaded(service):
            # Record this before unloading the application, in case the rollback is interrupted.
            journal = write_journal(service, replace(journal, was_started=True))
        rows = {row.service: row for row in send(GetStatus())}
        for name in select_project_services(service, rows):
            send(UnloadService(name=name, wait_s=SERVICE_TIMEOUT_S))
        _revert_exchanges(journal, report)
        _revert_marks(service, journal)
        # If another host has already rolled back, preserve the changes made since then.
        revert_groups(journal, only_own_writes=read_announcement(journal) is not None)
        journal = write_journal(service, replace(journal, exchanges=[], is_exchanged=False))
    elif is_loaded(service) and not any(entry.name == service for entry in journal.services):
        # The application was not loaded on this host before the cutover.
        send(UnloadService(name=service, wait_s=SERVICE_TIMEOUT_S))
    old_record = {
        "generation": 0,  # The record of an older version has no lineage.
        "restore": None,
        **journal.record,
        "rolled_back_restore": to_plain(journal.restore) if journal.restore else None,
        "revision": projects.load_record(service).revision + 1,
    }
    projects.write_record(service, old_record)
    return journal


def _revert_exchanges(journal: Journal, report: Callable[[str], None]) -> None:
    """Swap the previous data back in, keeping the restored data if the application ran with it."""
    for paths in journal.exchanges:
        exchange = Exchange.from_stored(paths)
        exchange.revert()
        if journal.was_started:
            saved_path = (
                work_directory.unpin(exchange.preserve_reverted_data()) / exchange.former.name
            )
            report(
                f"warning: the restored data may have received writes, and is kept in {saved_path}"
            )
        # The directory only becomes empty once the last exchange has been reverted.
        with suppress(OSError):
            exchange.former.parent.rmdir()


def _revert_marks(service: str, journal: Journal) -> None:
    """Forget that the restored data had files. A service with files gets its mark again."""
    for mark in iter_marks(ROOT.path, service):
        if mark.service in journal.emptied_services:
            mark.set()
        else:
            mark.remove()


def revert_groups(journal: Journal, *, only_own_writes: bool = False) -> None:
    """Revert the service groups' settings, or only those that this host was the last to write."""
    ignore_members(journal, journal.lost_members)  # The supervisor forgets them when it restarts.
    for group, checkpoint in journal.groups.items():
        if only_own_writes:
            own_writes = send(GetGroupDocuments(group=group)).written_here
            checkpoint = undo_own_writes(group_state.take_checkpoint(group), checkpoint, own_writes)
        group_state.revert_group(group, checkpoint, journal.by)


def resume_services(services: Sequence[FormerService], report: Callable[[str], None]) -> None:
    """Return services to their previous state, starting with the databases.

    A service that fails to start does not block the others. A service that kept running after it
    had lost its database starts with the database's last known address.
    """
    for entry in services:
        try:
            if not is_loaded(entry.name):
                wait_s = RESUME_TIMEOUT_S if entry.state == "ready" else 0
                request = LoadSpec(
                    spec=entry.spec,
                    release=entry.release,
                    accepts_lost_binds=entry.state == "ready",
                    wait_s=wait_s,
                )
                send(request)
            elif entry.desired == "up":
                send(StartService(name=entry.name, wait_s=0))
        except SteadError as error:
            report(f"warning: {error}")


OPERATIONS = (begin_cutover, exchange_data, settle_cutover, withdraw_outcome)
