"""Track the state of a data set's backups and decide when to warn about them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.cli.duration import describe_duration
from steadlib.limits import CLOCK_SKEW_S
from steadlib.messages import from_plain
from steadlib.schedules.schedule import Schedule, due_after
from supervisor.model.backups.log_state import LogState

# The files in a data set's private directory.
STATE_FILE: Final = "backup.json"
KEY_FILE: Final = "backup.key"
CREDENTIALS_FILE: Final = "credentials.json"
SSH_KEY_FILE: Final = "id_ed25519"
LOCK_FILE: Final = "backup.lock"
HOST_REPOSITORY: Final = "backups/repository"  # That of HOST_PLACE.
HOST_KEY_FILE: Final = "backups/key"
# The place of a fleet's backups that have no location: each host's private directory of a service.
HOST_PLACE: Final = "file:host"
DAY_S: Final = 86_400.0
# A backup is overdue after one more interval of its schedule, but within these limits.
BACKUP_GRACE_MIN_S: Final = 240.0
BACKUP_GRACE_S: Final = 2 * 3600.0
DUMP_EVERY_S: Final = DAY_S - 1800  # The margin keeps the dump at the same hour each day.
TEST_EVERY_S: Final = 7 * DAY_S
RETEST_AFTER_S: Final = 6 * 3600.0
TEST_OVERDUE_S: Final = 2 * TEST_EVERY_S
EXPIRED_IDS_MAX: Final = (
    12_000  # This covers 500 days of hourly backups, or a week of minutely ones.
)
REPAIR_ADVICE: Final = (
    "if files are damaged, replace them with those of an intact copy, or set a different "
    "backup-to and deploy again"
)


class BackupState(Struct, frozen=True, kw_only=True):
    """The state of a data set's backups.

    Times are Unix times, and 0 means never. `place` is the backup destination, and `since` is when
    it was chosen. `saved` and `tested` are the times of the last backup and the last passed restore
    test. `problem` is the error from the last run. `notes` describes files in the last backup that
    need no action, such as a damaged upload.

    `tests` maps the ID of each tested backup to whether it passed. `checked` is the value of
    `saved` when restic last found the repository complete. `expired` lists the IDs of the backups
    that retention has removed, which a local copy may therefore drop too.

    `dumped` is the time of the last backup that does not need the log archive, and `sequence` is
    the number of the last backup. `running_since` is when the run in progress began.
    """

    place: str = ""
    since: float = 0.0
    saved: float = 0.0
    generation: int = 0  # The generation of the data in the last backup.
    # A newer generation that the last run found at the location, and the host that wrote it.
    newer_generation: int = 0
    newer_host: str = ""
    tested: float = 0.0
    is_test_pending: bool = False  # Whether the last test has had no data, or other data.
    problem: str = ""
    notes: Sequence[str] = ()
    tests: Mapping[str, bool] = {}
    checked: float = 0.0
    expired: Sequence[str] = ()
    dumped: float = 0.0
    sequence: int = 0
    running_since: float = 0.0
    test_attempted: float = 0.0

    @classmethod
    def from_wire(cls, value: object) -> BackupState:
        """Read a stored state, ignoring keys that a later version has added."""
        state = from_plain(value, cls, thing="the backup state")
        # Older versions do not record `dumped`, because all of their backups have a dump.
        return replace(state, dumped=state.dumped or state.saved)

    def for_new_place(self, place: str, now_s: float) -> BackupState:
        """Return a new state, because the earlier backups are not at the new location.

        The numbers continue, because a project's copy host merges the backups of both locations.
        """
        return BackupState(place=place, since=now_s, sequence=self.sequence)

    def for_generation(self, generation: int) -> BackupState:
        """Return the state after a restore or a move, which may have removed a failure's cause.

        The next run then tests the new data at once, and its result counts instead.
        """
        if generation <= self.generation or not (self.problem or self.has_failed_test):
            return self
        return replace(self, problem="", is_test_pending=True, test_attempted=0.0)

    def needs_first_backup(self, generation: int) -> bool:
        """Return whether a generation has no backup, or the first test was interrupted."""
        has_result = bool(self.tested or self.problem)
        return bool(self.place) and not (
            self.saved and self.generation == generation and has_result
        )

    def can_omit_dump(self, log: LogState, generation: int, now_s: float) -> bool:
        """Return whether a scheduled backup may leave PostgreSQL to the log archive."""
        return (
            log.is_current(now_s)
            and log.place == self.place
            and log.generation == self.generation == generation
            and 0 <= now_s - self.dumped < DUMP_EVERY_S
            and self.tested > 0
            and not self.has_failed_test
        )

    def may_schedule_test(self, now_s: float) -> bool:
        """Return whether a scheduled run may test. A lasting error would cause a test each time."""
        return abs(now_s - self.test_attempted) >= RETEST_AFTER_S

    def needs_test(self, now_s: float) -> bool:
        """Return whether the next backup must be tested.

        After a failure it always must, so that only a passed test can clear a failed one. A new
        backup may reuse the damaged data of the previous one.
        """
        is_due = now_s - self.tested >= TEST_EVERY_S or is_in_future(self.tested, now_s)
        return is_due or self.is_test_pending or bool(self.problem) or self.has_failed_test

    @property
    def is_on_data_host(self) -> bool:
        return self.place.startswith(("/", "file:"))

    @property
    def has_failed_test(self) -> bool:
        """Whether the last restore test failed, and the data has not been replaced since."""
        return [*self.tests.values()][-1:] == [False] and not self.is_test_pending

    @property
    def last_passed_id(self) -> str:
        """The ID of the last backup that passed its test, or ""."""
        return next((backup_id for backup_id in [*self.tests][::-1] if self.tests[backup_id]), "")

    def with_test(self, backup_id: str, now_s: float, *, has_passed: bool) -> BackupState:
        tests = {**self.tests, backup_id: has_passed}
        return replace(
            self,
            is_test_pending=False,
            tests=tests,
            test_attempted=now_s,
            tested=now_s if has_passed else self.tested,
        )

    def with_expired(self, backup_ids: Sequence[str]) -> BackupState:
        removed_ids = set(backup_ids) - set([*self.tests][-1:])  # The last result stays in force.
        tests = {key: result for key, result in self.tests.items() if key not in removed_ids}
        expired = list(dict.fromkeys([*self.expired, *backup_ids]))[-EXPIRED_IDS_MAX:]
        return replace(self, tests=tests, expired=expired)

    def get_warning(self, schedule: Schedule, now_s: float) -> str:
        """Return a warning if backups have failed, are overdue or are untested, else ""."""
        if self.problem:
            return f"the last backup failed: {self.problem}"
        if self.has_failed_test:  # The job was killed before it could record the problem.
            return "the last restore test failed"
        reference_time = self.saved or self.since  # The setup time applies until the first backup.
        if is_in_future(reference_time, now_s):
            subject = "the last backup" if self.saved else "the backup setup"
            return f"{subject} is dated in the future, so the host's clock is or was wrong"
        due_at = due_after(schedule, reference_time)
        grace_s = min(max(due_after(schedule, due_at) - due_at, BACKUP_GRACE_MIN_S), BACKUP_GRACE_S)
        is_running = bool(self.running_since) and now_s - self.running_since < BACKUP_GRACE_S
        if now_s > due_at + (BACKUP_GRACE_S if is_running else grace_s):
            if not self.saved:
                return "there is no backup"
            return f"the last backup is {describe_duration(now_s - self.saved)} old"
        if is_running:  # The run in progress includes any test that is due.
            return ""
        if self.saved and not self.tested:
            return "no backup has had a restore test"
        if self.saved - self.tested > TEST_OVERDUE_S:
            return f"no backup has had a restore test for {describe_duration(now_s - self.tested)}"
        return ""

    def summarize(self, now_s: float) -> str:
        if not self.saved:
            return f"no backup from the data host yet (destination: {self.place})"
        tested = (
            f"last restore test {describe_age(self.tested, now_s)}"
            if self.tested
            else "no restore test yet"
        )
        place = f"{self.place} on the data host" if self.is_on_data_host else self.place
        return f"{describe_age(self.saved, now_s)} to {place}; {tested}"


def describe_age(timestamp: float, now_s: float) -> str:
    if is_in_future(timestamp, now_s):
        return f"{describe_duration(timestamp - now_s)} in the future"
    return f"{describe_duration(max(0, now_s - timestamp))} ago"


def is_in_future(timestamp: float, now_s: float) -> bool:
    return timestamp > now_s + CLOCK_SKEW_S
