"""The part of the weekly restore test that replays the data host's log archive.

Only a replay shows that the archived write-ahead log is usable. The *spool* has the log that is not
saved yet, and its *chain* records the archiver's progress, including its last base backup.
"""

from __future__ import annotations

from msgspec.structs import replace

from steadlib.errors import NotFoundError, ServiceError, UnavailableError
from supervisor.backups.log_archive.archive_host import ArchiveHost
from supervisor.backups.log_archive.replay import replay
from supervisor.backups.log_catalog import choose_recovery
from supervisor.backups.programs import ProgramRunner


def replay_own_archive(host: ArchiveHost, runner: ProgramRunner) -> list[str]:
    """Replay the whole log into `runner.directory`, and return the problems.

    After a problem, the archiver takes a new base backup, which does not need the earlier log.
    """
    state = host.read_state()
    repository = host.open_repository(state.place)
    try:
        host.save_spool()
        recovery = choose_recovery(repository.list_entries(), None, state.generation)
        problems = replay(runner, repository, recovery).differences if recovery else ["it is empty"]
    except (NotFoundError, ServiceError, UnavailableError) as error:
        problems = [str(error)]
    if problems:
        spool = host.open_spool()
        with spool.lock():
            if (chain := spool.read_chain()) is not None:
                spool.write_chain(replace(chain, base=None))
    return [f"PostgreSQL's log archive: {problem}" for problem in problems]
