"""An extension of recovery_model.py with PostgreSQL and point-in-time restores.

PostgreSQL's write-ahead log (WAL) is archived by the database's host and by the copy host, a second
host that keeps a copy of the backups. Each restore starts a new epoch. The database receives writes
continuously, so an epoch and a timestamp identify its contents. The model records when each epoch
began and which period each archive covers, and checks every restore against that.
"""

from __future__ import annotations

import random
from dataclasses import dataclass

from msgspec.structs import replace

from steadlib.errors import ConflictError, NotFoundError
from supervisor.backups.log_catalog import LogEntry
from supervisor.backups.restore_choice import Choice, Goal, Source
from supervisor.fleet.core.project_record import Record
from supervisor.model.backups.moments import LATEST
from tests.support.projects.recovery_model import (
    HOSTS,
    Host,
    RecoveryModel,
    Repository,
    Step,
    run_steps,
)


@dataclass
class Chain:
    """A base backup and the gapless WAL that follows it, stored in the location `place`."""

    number: int
    place: str
    epoch: int
    generation: int
    since: float
    until: float

    def list_entries(self) -> list[LogEntry]:
        piece = LogEntry(
            chain=str(self.number), generation=self.generation, at=self.until, first=1, last=1
        )
        return [replace(piece, at=self.since, data_id="base"), piece]


class ArchiveModel(RecoveryModel):
    """A simulated project whose hosts also archive the WAL."""

    def __init__(self, *, is_remote: bool) -> None:
        self.chains: list[Chain] = []
        self.receiving: dict[str, Chain] = {}  # By host.
        self.dead_receivers: set[str] = set()
        self.starts = {0: 0.0}  # The time at which each epoch began.
        self.is_scheduled = False
        self.replay_count = 0
        super().__init__(is_remote=is_remote)

    def apply(self, step: Step) -> bool:
        has_succeeded = super().apply(step)
        self.run_archivers()
        return has_succeeded

    def run_archivers(self) -> None:
        """Archive until the next step. A host that has missed a restore archives its old data."""
        previous, self.receiving = self.receiving, {}
        for host in self.hosts.values():
            server = self.hosts.get(host.record.data_host)
            if not (server and server.is_on and server.is_serving and server.has_job):
                continue
            is_copy_host = host.name == host.record.copy_host == server.record.copy_host
            if not host.is_on or not (host is server or is_copy_host):
                continue
            if host.name in self.dead_receivers:
                continue
            chain = previous.get(host.name)
            if chain is None or chain.epoch != server.epoch:
                place = "remote" if self.remote and host is server else host.name
                generation = server.record.generation
                chain = Chain(len(self.chains), place, server.epoch, generation, self.now + 1, 0)
                self.chains.append(chain)
            chain.until = self.now + self.step_s
            self.receiving[host.name] = chain
            if host is not server and not self.remote and not server.repository.damage:
                host.repository = copy = host.repository or Repository(host.name)
                merged = {item.id: item for item in (*copy.snapshots, *server.repository.snapshots)}
                copy.snapshots = [merged[backup_id] for backup_id in sorted(merged)]

    def gap(self, step: Step) -> None:
        """Stop a host's WAL receiver, or restart it if it is stopped."""
        self.dead_receivers ^= {step.host}

    def switch_off(self, step: Step) -> None:
        self.hosts[step.host].is_on = False

    def hourly(self, step: Step) -> bool:
        """Run a scheduled backup, which may rely on the WAL instead of a database dump."""
        self.is_scheduled = True
        try:
            return self.backup(step)
        finally:
            self.is_scheduled = False

    def omits_dump(self, host: Host) -> bool:
        has_dump = host.state.saved and host.state.generation == host.record.generation
        return bool(self.is_scheduled and has_dump and host.name in self.receiving)

    def finish(self, record: Record, target: Host) -> None:
        """Keep another host in the project, or add an unused one, as the copy host."""
        others = [
            name
            for name, host in self.hosts.items()
            if host is not target and host.is_on and (name in record.hosts or not host.record.hosts)
        ]
        record = replace(record, copy_host=others[0] if others else "")
        if others:
            self.hosts[others[0]].is_serving = self.hosts[others[0]].has_job = False
            record = self.join(record, others[0])
        super().finish(record, target)

    def read_sources(
        self, repositories: dict[str, Repository], record: Record, target: Host
    ) -> list[Source]:
        empty = {host.name: Repository(host.name) for host in self.list_connected(record, target)}
        return [
            replace(source, log=self.list_entries(source.name))
            for source in super().read_sources(empty | repositories, record, target)
        ]

    def list_entries(self, place: str) -> list[LogEntry]:
        chains = (chain for chain in self.chains if chain.place == place)
        return [entry for chain in chains for entry in chain.list_entries()]

    def choose(self, sources: list[Source], goal: Goal, target: Host) -> Choice:
        places = {source.name for source in sources}
        chains = [chain for chain in self.chains if chain.place in places]
        saved = {self.saved[item.id][1] for source in sources for item in source.snapshots}
        epochs = {0, *self.list_known_epochs(target), *saved, *(chain.epoch for chain in chains)}
        if goal.at not in (None, LATEST):
            return self.choose_moment(sources, goal, target, chains, epochs)
        try:
            chosen = super().choose(sources, goal, target)
        except ConflictError:
            is_current = target.record.generation == max(
                host.record.generation for host in self.hosts.values()
            )
            is_copy_host = is_current and target.record.copy_host == target.name
            is_plain_loss = is_copy_host and goal.is_lost and not goal.known.unreachable_hosts
            assert not (is_plain_loss and max(self.starts) in saved), "the copy host was refused"
            raise
        assert chosen.log or not (chosen.earlier_dump or chosen.backup).needs_log, "no database"
        ends = [(chain.epoch, chain.until) for chain in chains if chain.epoch == max(epochs)]
        if ends and (goal.at == LATEST or (goal.is_lost and not goal.backup_id)):
            assert self.identify(chosen) >= max(ends), "archived commits were lost"
        return chosen

    def choose_moment(
        self, sources: list[Source], goal: Goal, target: Host, chains: list[Chain], epochs: set[int]
    ) -> Choice:
        """Check that a point-in-time restore is exact, and fails only if no archive covers it."""
        started_epochs = {epoch for epoch, start in self.starts.items() if start <= goal.at}
        is_archived = any(
            chain.epoch == max(started_epochs) and chain.since <= goal.at <= chain.until
            for chain in chains
        )
        try:
            chosen = super().choose(sources, goal, target)
        except NotFoundError:
            has_backup = any(source.snapshots for source in sources)
            assert not (is_archived and has_backup), "an archived moment was refused"
            raise
        if chosen.log is None:  # The command learns from the backup that there is a database.
            raise NotFoundError("the moment", "is not archived")
        assert self.identify(chosen) == (max(started_epochs & epochs), goal.at), (
            "wrong point in time"
        )
        return chosen

    def identify(self, chosen: Choice) -> tuple[int, float]:
        """Return the true epoch and moment of the restored database."""
        if chosen.log is None:
            dump = chosen.earlier_dump or chosen.backup
            return self.saved[dump.id][1], dump.at
        chain = self.chains[int(chosen.log.recovery.base.chain)]
        assert chain.place == chosen.log.source.name
        assert chain.since <= chosen.database_moment <= chain.until, "the replay crosses a gap"
        return chain.epoch, chosen.database_moment

    def commit(self, record: Record, target: Host, chosen: Choice, *arguments) -> Record:
        record = super().commit(record, target, chosen, *arguments)
        self.starts[target.epoch] = self.now
        self.replay_count += chosen.log is not None
        return record


def run_archive_sequence(seed: int, count: int = 14) -> ArchiveModel:
    """Run a random sequence of backups, outages and restores, and return the final state."""
    rng = random.Random(seed)
    weights = {
        "hourly": 4,
        "backup": 1,
        "restore": 7,
        "up": 2,
        "gap": 3,
        "lose": 2,
        "switch_off": 1,
        "switch_on": 5,
        "corrupt": 0.3,
        "new_laptop": 0.5,
    }
    steps = [Step("backup")]
    if seed % 10 == 0:  # The old host returns while the new one cannot archive.
        steps += [
            Step("lose"),
            Step("gap", "b"),
            Step("gap", "c"),
            Step("restore", "b"),
            Step("switch_on", "a"),
        ]
    for action in rng.choices(list(weights), list(weights.values()), k=count):
        if action == "restore":
            steps_back = rng.choice([None, None, 0, 0.5, rng.randrange(len(steps)) + 0.5])
            step = Step(
                action,
                rng.choice(["", *HOSTS]),
                names_backup=steps_back is None and rng.random() < 0.2,
                interruption=rng.choice(["", "", "", "before", "after", "unseen"]),
                steps_back=steps_back,
            )
        else:
            step = Step(action, rng.choice(HOSTS))
        steps.append(step)
    return run_steps(ArchiveModel(is_remote=seed % 4 == 0), steps, seed)
