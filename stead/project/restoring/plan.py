"""Tell the user to which moments a restore can return, and what it changes."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from hart.runtime.backing_services import BACKING_SERVICES
from stead.clones import compare_commits
from stead.hosts import restore_time
from stead.project.hosts import Hosts
from stead.project.restoring import moments
from stead.project.restoring.restore import Backup, RestoreOptions, lacks_files, list_keys
from stead.project.restoring.sources import Sources, find_data_holder
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError
from supervisor.backups import restore_choice
from supervisor.backups.log_catalog import list_ranges
from supervisor.fleet.core.project_record import Deployment
from supervisor.model.backups.moments import (
    describe_later_files,
    describe_missing_files,
    describe_moment,
)


def resolve_release(
    hosts: Hosts, options: RestoreOptions, checkout: Deployment, *, force: bool
) -> RestoreOptions:
    """Replace `--before-release` with its moment."""
    origin = options.origin or hosts
    record = origin.project_record
    attempts = moments.find_attempts(origin.project, record, options.before_release)
    attempt = moments.find_first_attempt(attempts)
    moment = round(moments.get_start(attempt), 6)  # `--at` has microseconds.
    retry_command = f"{options.retry_command} --at={restore_time.format_at(moment)}"
    relation = compare_commits(hosts.project_dir, attempt.commit, checkout.commit)
    has_its_code = relation == "included" and (checkout.dirty or not attempt.dirty)
    if has_its_code and not options.origin and not force:
        commit = moments.find_commit_at(record, moment, record.generation)
        raise ConflictError(
            f"your checkout ({checkout.source})",
            "includes that deployment, so its release hook could migrate the data again",
            next=f"check out {commit[:7] or 'the earlier commit'} and run the command again; "
            "or, if you have fixed the migration, add --force",
        )
    if attempts[0] is not attempt:
        warn(
            f"an earlier deployment of {attempts[0].source} failed, and may have changed the data; "
            f"to undo that too, pass --at={restore_time.format_at(moments.get_start(attempts[0]))}"
        )
    return replace(options, at=moment, retry_command=retry_command)


def describe_replacement(
    hosts: Hosts, options: RestoreOptions, backup: Backup, checkout: Deployment
) -> list[str]:
    """Describe what the restore does to a project that has been deployed."""
    service, chosen = hosts.project.service, backup.choice
    if not hosts.project_record.options:
        return []
    if options.origin:
        lines = [
            f"stop {service} and replace its data with that of {options.from_environment}",
            f"trust {hosts.data_host.label} with the backup key of {options.from_environment}",
        ]
    else:
        lines = [f"stop {service} and replace its data and settings with {backup}"]
    if not options.origin and find_data_holder(hosts) in hosts.running:
        line = f"discard the writes after {describe_moment(chosen.database_moment)}"
        if options.at is None and find_data_holder(hosts) is not hosts.data_host:
            down, back_up = map(hosts.project.format_command, ("down", "backup"))
            line += f"; to move all of them, first run {down} and {back_up}"
        lines.append(line)
    commit = backup.made_with.commit
    if chosen.log is not None:
        record = (options.origin or hosts).project_record
        commit = moments.find_commit_at(record, chosen.database_moment, chosen.generation) or commit
    if commit and commit != checkout.commit:
        lines.append(
            f"deploy {checkout.source} and run its release hook, although the backup was made "
            f"with commit {commit[:7]}"
        )
    return lines


def describe_moments(
    backup: Backup, options: RestoreOptions, replayed_until: float = 0
) -> list[str]:
    """Return a line with the moment and the source of each kind of data."""
    chosen, lines = backup.choice, []
    for kind, moment in backup.list_moments(replayed_until).items():
        title = "files" if options.origin else "files and settings"
        if kind in BACKING_SERVICES:
            title = BACKING_SERVICES[kind].title
        source = f"backup {backup.id} in {chosen.source.name}"
        if kind == "files" and chosen.later and chosen.later.is_complete:
            others = "SQLite databases" if options.origin else "settings and SQLite databases"
            lines.append(f"{others} as of {describe_moment(chosen.backup.at)}, from {source}")
            title = "files"
            source += f", {describe_later_files(chosen.later.id, chosen.backup.at, moment)}"
        elif kind == "postgresql" and chosen.log:
            part = "the end of the log" if chosen.log.recovery.at is None else "the log"
            source = f"{part} in {chosen.log.source.name}"
        elif kind == "postgresql" and chosen.earlier_dump:
            source = f"backup {chosen.earlier_dump.id} in {chosen.source.name}"
        # Only the replay finds the commits after the last time that the archiver has noted.
        is_open = kind == "postgresql" and chosen.log and chosen.log.recovery.at is None
        later = " or later" if is_open and not replayed_until else ""
        lines.append(f"{title} as of {describe_moment(moment)}{later}, from {source}")
        if kind == "files" and options.at and lacks_files(chosen, options):
            gap = describe_missing_files(moment, options.at, is_partial=chosen.later is not None)
            lines[-1] += f"; {gap}"
    return lines


def read_sources(hosts: Hosts) -> list[restore_choice.Source]:
    """Return what the reachable hosts and the backup location have."""
    sources = Sources(hosts, hosts, list_keys(hosts, RestoreOptions(retry_command="")))
    sources.read()
    sources.warn_about_errors()
    return sources.available


def show_log_ranges(sources: Sequence[restore_choice.Source]) -> None:
    for period in list_ranges(restore_choice.list_entries(sources)):
        say(
            f"PostgreSQL can be restored to any moment from {restore_choice.describe_range(period)}"
        )
