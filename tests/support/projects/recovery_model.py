"""An in-memory model of backups and restores that calls the production decision logic.

The model replaces SSH, restic and the disks. Each restore starts a new generation of the data.
Unlike the production code, the model knows the true order of the generations (their epochs) and
which backups are restorable. Every simulated command asserts its outcome against this knowledge.

All backups in a repository share one data file, so damage to that file affects all of them.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field

from msgspec.structs import replace

from stead.hosts import backup_copy, restore_time
from stead.hosts.backup_copy import Contents, CopyAction
from steadlib.errors import ConflictError, NotFoundError, ServiceError, SteadError, UnavailableError
from supervisor.backups import restore_choice
from supervisor.backups.retention import choose_expired, find_last_passed
from supervisor.backups.snapshots import Snapshot
from supervisor.fleet.core.project_record import (
    Deployment,
    Member,
    Record,
    Restore,
    pick_newest_record,
)
from supervisor.model.backups import generations
from supervisor.model.backups.backup_state import DAY_S, BackupState
from supervisor.model.backups.moments import LATEST
from tests.support.projects import fallbacks, lineage
from tests.support.projects.lineage import LastDeployment, RestoreAction

HOSTS = ("a", "b", "c")
RELEASE = "shop/shop/1/1"


@dataclass(frozen=True)
class Step:
    """One operation. `action` names a method of `RecoveryModel`."""

    action: str
    host: str = ""
    from_copy: bool = False
    names_backup: bool = False  # Whether a restore names the oldest backup at its location.
    # When a restore is killed: "before" or "after" the commit, or "unseen" for a commit that the
    # hosts make on their own.
    interruption: str = ""
    steps_back: float | None = None  # The moment of a restore. With 0, it is `latest`.


def generate_steps(seed: int, count: int) -> list[Step]:
    rng = random.Random(seed)
    weights = {
        "write": 8,
        "backup": 5,
        "test": 2,
        "copy": 5,
        "restore": 6,
        "move": 3,
        "up": 2,
        "lose": 2,
        "switch_on": 4,
        "corrupt": 0.5,
        "delete_pack": 0.5,
        "new_laptop": 1,
    }
    steps = [Step("write"), Step("copy")]
    for action in rng.choices(list(weights), list(weights.values()), k=count):
        if action == "restore":
            interruption = rng.choice(["", "", "", "before", "after", "after", "unseen"])
            host = rng.choice(["", *HOSTS])
            steps.append(Step(action, host, rng.random() < 0.5, rng.random() < 0.2, interruption))
        else:
            steps.append(Step(action, rng.choice(HOSTS) if action in ("move", "switch_on") else ""))
    return steps


@dataclass
class Repository:
    name: str
    snapshots: list[Snapshot] = field(default_factory=list)
    damage: str = ""  # "corrupt" or "missing".
    repacks: frozenset[str] = frozenset({"0"})  # The versions of the index.

    def describe(self) -> Contents:
        backup_ids = frozenset(snapshot.id for snapshot in self.snapshots)
        return Contents(config=self.name.encode(), backup_ids=backup_ids, indexes=self.repacks)

    def clone(self) -> Repository:
        return Repository(self.name, list(self.snapshots), self.damage, self.repacks)


@dataclass
class Host:
    name: str
    is_on: bool = True
    record: Record = field(default_factory=Record)
    state: BackupState = field(default_factory=BackupState)
    repository: Repository | None = None
    data: str = ""
    epoch: int = 0  # The true generation of the data.
    is_serving: bool = False
    has_job: bool = False


class RecoveryModel:
    """Three hosts and a laptop. With `is_remote`, all hosts use one repository."""

    def __init__(self, *, is_remote: bool = False, step_s: float = 60) -> None:
        self.hosts = {name: Host(name) for name in HOSTS}
        self.remote = Repository("remote") if is_remote else None
        self.now, self.step_s = 20_000 * DAY_S, step_s
        self.listed = "a"  # The host in stead.toml.
        self.last = LastDeployment()
        self.copies: list[Repository] = []  # The last one is the current copy.
        self.saved: dict[str, tuple[str, int]] = {}  # The data and the epoch of each backup.
        self.bases: dict[int, str] = {}  # The backup with which each epoch began.
        self.laptop_epoch = self.write_count = 0
        record = Record(data_host="a", deployments=(Deployment(release=RELEASE),))
        self.hosts["a"].is_serving = True
        self.finish(self.join(record, "a"), self.hosts["a"])

    def apply(self, step: Step) -> bool:
        """Run a step, and return whether it exited with 0."""
        self.now += self.step_s
        try:
            return getattr(self, step.action)(step) is not False
        except SteadError:
            return False

    def list_served(self) -> dict[str, str]:
        hosts = self.hosts.values()
        return {host.name: host.data for host in hosts if host.is_on and host.is_serving}

    # Events

    def write(self, _: Step) -> None:
        self.write_count += 1
        if self.listed in self.list_served():
            self.hosts[self.listed].data = f"write-{self.write_count}"

    def lose(self, _: Step) -> None:
        """Power off the host that stead.toml lists."""
        self.hosts[self.listed].is_on = False

    def switch_on(self, step: Step) -> None:
        host = self.hosts[step.host]
        host.is_on = True
        if host.has_job and self.remote:  # The nightly job runs before anybody notices the host.
            self.run_job(host, test=False)

    def corrupt(self, _: Step) -> None:
        self.damage_repository("corrupt")

    def delete_pack(self, _: Step) -> None:
        self.damage_repository("missing")

    def damage_repository(self, damage: str) -> None:
        host = self.hosts[self.listed]
        if host.is_on and host.repository and host.repository.snapshots:
            host.repository.damage = host.repository.damage or damage

    def new_laptop(self, _: Step) -> None:
        self.last, self.laptop_epoch = LastDeployment(), 0

    # Backups

    def backup(self, _: Step, *, test: bool = False) -> bool:
        host = self.connect(self.listed)
        if not host.has_job:
            raise NotFoundError("shop", "has no backup job")
        return self.run_job(host, test=test)

    def test(self, step: Step) -> bool:
        return self.backup(step, test=True)

    def run_job(self, host: Host, *, test: bool) -> bool:
        """Run a host's backup job, and return whether it succeeded."""
        repository, generation = host.repository, host.record.generation
        snapshot = Snapshot(
            id=f"{len(self.saved):08}",
            at=self.now,
            sequence=len(self.saved) + 1,
            writer=f"{host.name}@{host.state.since}",
            generation=generation,
            needs_log=self.omits_dump(host),
        )
        self.saved[snapshot.id] = host.data, host.epoch
        repository.snapshots.append(snapshot)
        state, problem = replace(host.state, saved=self.now, generation=generation), ""
        if (newest := max(other.generation for other in repository.snapshots)) > generation:
            state = replace(state, newer_generation=newest)
            problem = "outdated"
        else:
            is_complete = repository.damage != "missing"
            state = replace(state, checked=self.now if is_complete else state.checked)
            if test or not is_complete or state.needs_test(self.now):
                state = state.with_test(snapshot.id, self.now, has_passed=not repository.damage)
                problem = repository.damage
            last_passed_id = find_last_passed(repository.snapshots, state)
            expired = choose_expired(repository.snapshots, self.now, last_passed_id)
            if expired and is_complete:
                state = state.with_expired([entry.id for entry in expired])
                repository.snapshots = [s for s in repository.snapshots if s not in expired]
                repository.repacks = frozenset({snapshot.id})
        host.state = replace(state, problem=problem)
        assert problem or False not in [*state.tests.values()][-1:], "a failed test was forgotten"
        return not problem

    def omits_dump(self, _: Host) -> bool:
        return False

    def copy(self, step: Step) -> bool:
        """Simulate `stead backup --copy-to`, and assert that the local copy loses no backup."""
        if self.remote:
            return self.backup(step)
        has_succeeded = self.backup(step)
        host = self.hosts[self.listed]
        download, restorable = host.repository.clone(), self.list_restorable()
        action = CopyAction.SET_ASIDE
        if self.copies:
            action = backup_copy.choose_copy_action(
                self.copies[-1].describe(),
                download.describe(),
                host.state,
                has_corrupt_files=download.damage == "corrupt",
            )
        if action is CopyAction.SET_ASIDE:
            self.copies.append(download)
        elif action is CopyAction.MIRROR:
            self.copies[-1] = download
        elif action is CopyAction.MERGE:
            copy = self.copies[-1]
            copy.snapshots += [entry for entry in download.snapshots if entry not in copy.snapshots]
            if download.damage and not download.repacks <= copy.repacks:
                copy.damage = download.damage  # restic may now choose the damaged file.
            copy.repacks |= download.repacks
        lost = restorable - self.list_restorable() - set(host.state.expired)
        assert not lost, f"the copy lost {lost}"
        assert not restorable or self.list_restorable(), "the copy no longer restores"
        return has_succeeded and download.damage != "corrupt"

    def list_restorable(self) -> set[str]:
        return {entry.id for copy in self.copies if not copy.damage for entry in copy.snapshots}

    # Deployments and restores

    def connect(self, name: str) -> Host:
        if not self.hosts[name].is_on:
            raise UnavailableError(name, "is unreachable")
        return self.hosts[name]

    def consult(self, target: Host, *, is_restore: bool) -> tuple[Record, list[str]]:
        """Query the hosts, and return the newest project record and the unreachable hosts."""
        queried = [target.name]
        while True:
            reachable = [name for name in queried if self.hosts[name].is_on]
            record = pick_newest_record([self.hosts[name].record for name in reachable])
            logins = lineage.list_hosts_to_consult(
                record,
                connected_ids=reachable,
                previous_logins=[self.listed],
                last=self.last,
                is_restore=is_restore,
            )
            if set(logins) <= set(queried):
                return record, [name for name in queried if name not in reachable]
            queried += [name for name in logins if name not in queried]

    def save(self, record: Record) -> Record:
        record = replace(record, revision=max(record.revision + 1, int(self.now)))
        for name in record.hosts:
            if self.hosts[name].is_on:
                self.hosts[name].record = record
        return record

    def join(self, record: Record, name: str) -> Record:
        return self.save(replace(record, hosts={**record.hosts, name: Member(login=name)}))

    def up(self, _: Step) -> None:
        host = self.connect(self.listed)
        record, _ = self.consult(host, is_restore=False)
        newer_generation, _ = lineage.find_newer_data(record, self.last, host.state)
        if record.data_host != host.name or newer_generation:
            raise ConflictError(record.data_host, "stores the data")
        host.is_serving = True
        self.finish(record, host)

    def finish(self, record: Record, target: Host) -> None:
        """Remove the leaving hosts, stop the abandoned ones, and schedule the backups."""
        staying = (target.name, record.copy_host)
        leaving = [name for name in record.hosts if name not in staying and self.hosts[name].is_on]
        returned = [name for name in record.abandoned if self.hosts[name].is_on]
        hosts = {name: member for name, member in record.hosts.items() if name not in leaving}
        abandoned = tuple(name for name in record.abandoned if name not in returned)
        record = self.save(replace(record, hosts=hosts, abandoned=abandoned, unfinished_restore=""))
        for host in (self.hosts[name] for name in {*leaving, *returned} - {target.name}):
            host.is_serving = host.has_job = False
            if host.name in leaving:
                host.record, host.state = Record(), BackupState()
            elif host.record.hosts:
                host.record = record
        self.remember(record, target)
        target.has_job = True
        target.repository = self.remote or target.repository or Repository(target.name)
        if not target.state.place:
            target.state = BackupState(place="backups", since=self.now)

    def remember(self, record: Record, target: Host) -> None:
        """Store the deployment in the laptop's local state."""
        self.listed, self.laptop_epoch = target.name, target.epoch
        self.last = LastDeployment.from_record(record)

    def move(self, step: Step) -> bool:
        """Move the project to another host by backup and restore, and assert that no write is
        lost.
        """
        source, target = self.hosts[self.listed], self.hosts[step.host]
        if not self.backup(step):
            return False
        data = source.data
        is_newest = source.epoch == max(self.bases, default=0)
        is_ambiguous = source is target and source.record.unfinished_restore
        try:
            self.restore(Step("restore", step.host))
        except ConflictError:
            assert not is_newest or is_ambiguous, "a move from the current host was refused"
            raise
        assert not is_newest or target.data == data, "a move lost writes"
        return True

    def restore(self, step: Step) -> bool:
        """Simulate `stead restore`, and return whether it ran to completion."""
        target = self.connect(step.host or self.listed)
        record, unreachable = self.consult(target, is_restore=True)
        repositories = self.find_repositories(step, record, target)
        sources = self.read_sources(repositories, record, target)
        goal = self.describe_goal(step, record, sources, unreachable)
        if self.should_resume(record, target, sources, goal):
            own_backups = [epoch for _, epoch in self.saved.values() if epoch == target.epoch]
            assert not own_backups, "a restore restored nothing, although a newer backup exists"
            assert restore_time.format_at(goal.at) in ("", record.restore.target), (
                "--at was ignored"
            )
            self.finish(record, target)
            return True
        best = chosen = self.choose(sources, goal, target)
        intact = sources
        while repositories[chosen.source.name].damage:
            intact = fallbacks.exclude(intact, chosen, is_log=False)
            try:
                chosen = restore_choice.choose(intact, goal)
            except ConflictError as error:
                raise ServiceError(best.backup.id, "cannot be restored") from error
            if fallbacks.measure_loss(best, chosen) > fallbacks.FALLBACK_LOSS_MAX_S:
                raise ServiceError(best.backup.id, "cannot be restored")
        current_ring = [name for name in record.hosts if self.hosts[name].is_on]
        if target.name not in record.hosts and target.record.hosts and current_ring:
            target.is_serving = target.has_job = False
            target.record = record
        record = self.join(record, target.name)
        if step.interruption == "before":
            return False
        record = self.commit(record, target, chosen, goal, sources, unreachable)
        if step.interruption != "unseen":
            self.remember(record, target)
        if not step.interruption:
            self.finish(record, target)
        return not step.interruption

    def list_connected(self, record: Record, target: Host) -> list[Host]:
        names = dict.fromkeys([target.name, *record.hosts])
        return [self.hosts[name] for name in names if self.hosts[name].is_on]

    def find_repositories(self, step: Step, record: Record, target: Host) -> dict[str, Repository]:
        if self.remote:
            return {"remote": self.remote}
        if step.from_copy and not self.copies:
            raise NotFoundError("the copy", "does not exist")
        hosts = self.list_connected(record, target)
        named = {"laptop": self.copies[-1]} if step.from_copy else {}
        return named | {host.name: host.repository for host in hosts if host.repository}

    def read_sources(
        self, repositories: dict[str, Repository], _: Record, target: Host
    ) -> list[restore_choice.Source]:
        return [
            restore_choice.Source(
                name=name,
                snapshots=repository.snapshots,
                needs_transfer=name in HOSTS and name != target.name,
                is_remote=name == "remote",
                is_named=name == "laptop",
            )
            for name, repository in repositories.items()
        ]

    def describe_goal(
        self,
        step: Step,
        record: Record,
        sources: list[restore_choice.Source],
        unreachable: list[str],
    ) -> restore_choice.Goal:
        holder = self.hosts.get(record.data_host)
        state = holder.state if holder is not None and holder.is_on else None
        has_copy_host = bool(record.copy_host) and self.hosts[record.copy_host].is_on
        is_from_copy = has_copy_host or (step.from_copy and not self.remote)
        oldest = restore_choice.list_snapshots(sources)[:1] if step.names_backup else []
        at = None if step.steps_back is None else self.now - step.steps_back * self.step_s
        first = record.restore if record.generation >= self.last.generation else None
        return restore_choice.Goal(
            service="shop",
            known=lineage.describe_lineage(
                record, state, self.last, unreachable, is_from_copy=is_from_copy
            ),
            backup_id=oldest[0].id if oldest else "",
            at=LATEST if at == self.now else at,
            is_move=record.data_host != (step.host or self.listed),
            is_lost=state is None,
            first_backup=first.backup if first else self.last.base_backup,
            first_restore=first,
        )

    def should_resume(
        self,
        record: Record,
        target: Host,
        sources: list[restore_choice.Source],
        goal: restore_choice.Goal,
    ) -> bool:
        if not record.unfinished_restore:
            return False
        backup_id = goal.backup_id
        if any(source.is_named for source in sources) and not backup_id and goal.at is None:
            backup_id = restore_choice.choose(sources, goal).backup.id
        action = lineage.choose_restore_action(
            record,
            self.last,
            backup_id,
            target_id=target.name,
            has_backup=lineage.has_own_backup(record, target.state),
            is_older_checkout=False,
            at=restore_time.format_at(goal.at),
        )
        if action is RestoreAction.REFUSE:
            raise ConflictError("shop", "has an unfinished restore")
        return action is RestoreAction.RESUME

    def choose(
        self, sources: list[restore_choice.Source], goal: restore_choice.Goal, target: Host
    ) -> restore_choice.Choice:
        chosen = restore_choice.choose(sources, goal)
        if not goal.backup_id and goal.at in (None, LATEST):
            named = [source for source in sources if source.is_named and goal.at is None]
            self.check_default(chosen, target, named or sources)
        return chosen

    def list_known_epochs(self, target: Host) -> list[int]:
        records = [host.record for host in (target, self.hosts[self.listed]) if host.is_on]
        return [self.laptop_epoch, *(int(item.restore.id) for item in records if item.restore)]

    def check_default(
        self, chosen: restore_choice.Choice, target: Host, sources: list[restore_choice.Source]
    ) -> None:
        """Assert that no reachable source has a newer generation or backup than the chosen one."""
        snapshot = chosen.backup
        entries = (entry for source in sources for entry in source.snapshots)
        available = [(self.saved[entry.id][1], entry.id) for entry in entries]
        epoch = max(max(available)[0], *self.list_known_epochs(target))
        locations = [host.repository for host in self.hosts.values() if host.is_on and host.has_job]
        has_backups = any(
            self.saved[entry.id][1] == epoch
            for location in (*sources, *locations)
            for entry in location.snapshots
        )
        if has_backups or snapshot.id != self.bases.get(epoch):
            assert (epoch, snapshot.id) == max(available), "the default is an outdated backup"

    def commit(
        self,
        record: Record,
        target: Host,
        chosen: restore_choice.Choice,
        goal: restore_choice.Goal,
        sources: list[restore_choice.Source],
        unreachable: list[str],
    ) -> Record:
        """Switch the target host to the restored data, and start a new generation."""
        snapshot = chosen.backup
        for host in (self.hosts[name] for name in record.hosts if self.hosts[name].is_on):
            host.is_serving = host is target
            host.has_job &= host is target
        target.data, target.epoch = self.saved[snapshot.id][0], len(self.bases) + 1
        self.bases[target.epoch] = snapshot.id
        known = [record.generation, self.last.generation]
        known += [restore_choice.find_newest_generation(sources)]
        abandoned = dict.fromkeys([*record.abandoned, *unreachable])
        restored = replace(
            record,
            data_host=target.name,
            deployments=(Deployment(release=RELEASE),),
            generation=generations.choose_next_generation(known, self.now),
            restore=Restore(
                id=str(target.epoch),
                backup=snapshot.id,
                release=RELEASE,
                target=restore_time.format_at(goal.at),
                moment=chosen.database_moment if chosen.log else 0,
                log_generation=chosen.generation,
            ),
            restored_backup=snapshot.id,
            unfinished_restore="stead restore",
            abandoned=tuple(name for name in abandoned if name not in record.hosts),
        )
        return self.save(restored)


def run_sequence(seed: int, count: int = 30) -> RecoveryModel:
    model = RecoveryModel(is_remote=seed % 4 == 0, step_s=DAY_S if seed % 3 == 0 else 60)
    return run_steps(model, generate_steps(seed, count), seed)


def run_steps(model: RecoveryModel, steps: list[Step], seed: int) -> RecoveryModel:
    for index, step in enumerate(steps):
        try:
            model.apply(step)
        except AssertionError as error:
            error.add_note("\n".join([f"seed {seed}:", *map(str, steps[: index + 1])]))
            raise
    return model
