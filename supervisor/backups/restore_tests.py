"""Test that a backup can be restored, without touching the live data.

The backup is *staged*: its files are downloaded, and its dumps are loaded into new servers beside
the live ones. The test passes if the result has no differences from the backup, and if the archive
of PostgreSQL's write-ahead log can be replayed too. A *data set* is the services of one backup.
"""

from __future__ import annotations

from contextlib import ExitStack

from steadlib.cli.console import say
from steadlib.errors import (
    ServiceError,
    SteadError,
    UnavailableError,
)
from steadlib.listing import summarize_names
from supervisor.backups import databases, staging
from supervisor.backups.backup_subject import Subject
from supervisor.backups.log_archive.archive_host import ArchiveHost
from supervisor.backups.log_archive.verification import replay_own_archive
from supervisor.backups.restic import (
    Repository,
)
from supervisor.base import clock
from supervisor.model.backups.backup_state import REPAIR_ADVICE


def test_restore(subject: Subject, source: Repository, backup_id: str) -> None:
    """Stage a backup as a restore on a new host would, discard it, and record the result."""
    data = subject.data
    area = staging.StagingArea(data, "test", data.directory)
    failure = f"the backup was saved, but its restore test failed (backup {backup_id})"

    def record_result(*, has_passed: bool) -> None:
        data.write_state(
            data.read_state().with_test(backup_id, clock.wall(), has_passed=has_passed)
        )

    # An interrupted test has no result, so it stays due.
    try:
        with ExitStack() as cleanup:
            cleanup.callback(area.discard)  # On a full disk, this makes room for the result.
            differences = area.stage(source, backup_id, say=say).differences
            if not differences and subject.archives_log:
                differences = _test_log(area, subject.archive)
    except OSError:
        record_result(has_passed=False)
        raise
    except SteadError as error:
        record_result(has_passed=False)
        # restic's errors have this type, and those of the database servers do not.
        advice = REPAIR_ADVICE if isinstance(error, UnavailableError) else ""
        raise type(error)(data.name, f"{failure}: {error}", next=error.next or advice) from error
    record_result(has_passed=not differences)
    if differences:
        raise ServiceError(data.name, f"{failure}: {summarize_names(differences)}")
    say("restore test passed")


def _test_log(area: staging.StagingArea, host: ArchiveHost) -> list[str]:
    """Replay the log archive if it is current. Otherwise it is new, or already has an incident."""
    name = area.data.servers.get("postgresql", "")
    state = host.read_state()
    is_current = state.is_current(clock.wall()) and state.generation == host.read_generation()
    if not is_current or not databases.is_loaded(name):
        return []
    say("replaying PostgreSQL's log in a new server")
    area.discard()
    runner = area.create_runner(area.data.locate(name), databases.find_package(name))
    return replay_own_archive(host, runner)
