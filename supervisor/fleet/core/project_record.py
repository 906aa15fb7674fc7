"""The project record, which lists a project's hosts, deployments and package signers.

Stead 0.5.0 has written a copy of it to each host of a project. It is only read, to protect and to
convert such a project. Unknown keys are ignored.

If the copies differ, the one with the highest `generation` is used, so that a host that missed a
restore never decides. Within a generation, the highest `revision` is used.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any

from msgspec import Struct, field

from steadlib.messages import from_plain

# The number of releases kept for rollbacks. At 200 MB each, the archives and installed files take 2
# GB.


class Deployment(Struct, frozen=True, kw_only=True):
    """One deployment of a project.

    `at` and `committed_at` are Unix times. `dirty` is true if the project directory had uncommitted
    changes. `started_at` is the data host's time just before the release hook could first run.
    """

    release: str
    by: str = ""
    at: float = 0.0
    commit: str = ""
    committed_at: float = field(name="committed", default=0.0)
    dirty: bool = False
    started_at: float = 0.0

    @property
    def source(self) -> str:
        if not self.commit:
            return "a directory without a commit"
        suffix = " with uncommitted changes" if self.dirty else ""
        return f"commit {self.commit[:7]}{suffix}"


class Member(Struct, frozen=True, kw_only=True):
    """A project host, with its SSH login and its member ID in the ring.

    `departed` is true if the host is permanently lost, so that rollouts do not wait for it.
    `source` is the checkout that added the host, unless an older version of Stead did.
    """

    login: str
    member_id: str = field(name="member", default="")
    departed: bool = False
    source: Deployment | None = None


class RemovedHost(Struct, frozen=True, kw_only=True):
    """A host that has left the project, but may still know the ring key."""

    login: str
    is_purged: bool = False
    is_lost: bool = False  # Whether it was unreachable, so that it still has its copy of the key.


class Restore(Struct, frozen=True, kw_only=True):
    """A restore operation, which put a backup in place together with a release.

    `target` is the value of `--at`, and `from_environment` that of `--from-env`. `moment` is the
    time until which PostgreSQL's log of `log_generation` was replayed, or 0.
    """

    id: str
    backup: str
    release: str
    by: str = ""
    at: float = 0.0
    target: str = ""
    from_environment: str = ""
    moment: float = 0.0
    log_generation: int = 0


class State(Struct, frozen=True, kw_only=True):
    """An entry in a project's history.

    - `parent` is the hash of the previous entry.
    - `command` made the change, or is empty if the state was found on the hosts. `by` ran it.
    - `deployment` identifies the release and its commit.
    - `config` is the application's configuration, with references in place of secrets.
    - `rollout_id` is the group's last rollout at the time.
    - `settings` holds the values from the project file, and `settings_source` is the commit and the
      user from which they came.
    """

    number: int = 0
    parent: str = ""
    command: str = ""
    by: str = ""
    at: float = 0.0
    generation: int = 0
    deployment: Deployment
    config: Mapping[str, Any] = {}
    rollout_id: str = ""
    settings: Mapping[str, str] = {}
    settings_source: Deployment = Deployment(release="")
    hosts: tuple[str, ...] = ()


class FailedDeployment(Struct, frozen=True, kw_only=True):
    """A deployment that has failed. `after` is the number of the state that preceded it, or 0."""

    after: int
    command: str
    by: str
    at: float
    deployment: Deployment


class Record(Struct, frozen=True, kw_only=True):
    """The state of a project as stored on each of its hosts.

    - `hosts` is keyed by ID. It includes hosts that were removed from the project file but could
      not be stopped yet.
    - `hosts_to_expel` is keyed by member ID. A host stays in it until the remaining hosts have
      confirmed a ring key that it does not know.
    - `data_host` is the ID of the host that has the files and databases, if there are any.
    - `backup_host` is the ID of the host on which the backups were last set up. `copy_host` is the
      ID of the host that keeps a second copy of the data, which it fetches from `copy_port`.
    - `servers` maps each kind of database server to its release, which the copy host keeps too.
    - `generation` changes whenever the data is restored or moves to another host. `restore` is the
      operation that began the generation, if it was a restore.
    - `rolled_back_restore` is the last restore if it failed, until the next deployment or restore.
    - `deployments` is ordered from oldest to newest.
    - `states` is the history of the project's changes, ordered from oldest to newest.
    - `failures` lists the recent failed deployments, which are no states to return to.
    - `default_jobs` is unused. Stead 0.5.0 refuses a record without it.
    - `deployers` maps signing keys to users.
    - `operators_source` is the checkout that has last changed the operators of the ring.
    - `options` (for `svc load`), `certificates`, `database` and `backup_at` are the most recently
      applied settings.
    - `has_disposable_data` is `disposable-data`, which lets the application start without files.
    - `changing` is true if a change of the options has begun but not finished, so that the options
      on the hosts may differ from `options`.
    - `unfinished_restore` is the command line of a restore that has put the backup with the ID
      `restored_backup` in place but has steps remaining. The user runs it again to finish them.
    - `abandoned` lists the logins of hosts that were unreachable during their removal or a
      restore, and that are no longer in the ring.
    - `restoring` is the command line of a restore that was interrupted and may have replaced only
      part of the data. Only older versions of Stead set it.
    """

    revision: int = 0
    hosts: Mapping[str, Member] = {}
    hosts_to_expel: Mapping[str, RemovedHost] = {}
    data_host: str = ""
    backup_host: str = ""
    copy_host: str = ""
    copy_port: int = 0
    servers: Mapping[str, str] = {}
    generation: int = 0
    restore: Restore | None = None
    rolled_back_restore: Restore | None = None
    deployments: tuple[Deployment, ...] = ()
    states: tuple[State, ...] = ()
    failures: tuple[FailedDeployment, ...] = ()
    default_jobs: str = "once"
    deployers: Mapping[str, str] = {}
    operators_source: Deployment | None = None
    options: tuple[str, ...] = ()
    certificates: str = ""
    database: str = ""
    backup_at: str = ""
    has_disposable_data: bool = False
    changing: bool = False
    restoring: str = ""
    restored_backup: str = ""
    unfinished_restore: str = ""
    abandoned: tuple[str, ...] = ()

    @classmethod
    def from_wire(cls, value: object) -> Record:
        return from_plain(value, cls, thing="the project record")

    @property
    def is_isolated(self) -> bool:
        return "--isolate=true" in self.options

    @property
    def only_login(self) -> str:
        """The login of the project's host if it has just one, or else ""."""
        logins = [member.login for member in self.hosts.values() if not member.departed]
        return logins[0] if len(logins) == 1 else ""

    @property
    def data_login(self) -> str:
        return self.hosts[self.data_host].login if self.data_host in self.hosts else ""

    @property
    def source_member(self) -> Member | None:
        """The host that is backed up. With `separate-data`, there may be no data host."""
        return self.hosts.get(self.data_host or self.backup_host)

    @property
    def copy_member(self) -> Member | None:
        """The copy host, unless it has been removed or a restore has made it the data host."""
        member = self.hosts.get(self.copy_host)
        return None if member is None or member.departed or member is self.source_member else member

    @property
    def archives_log(self) -> bool:
        return bool(self.backup_at) and "postgresql" in self.servers

    @property
    def archiver_members(self) -> list[Member]:
        """The hosts that should run the project's archiver."""
        if not self.backup_at or not (self.copy_member or self.archives_log):
            return []
        return [member for member in (self.source_member, self.copy_member) if member]

    @property
    def web_port(self) -> int:
        return 80 if self.certificates == "none" else 443

    @property
    def checks_from_outside(self) -> bool:
        return not self.states or self.states[-1].settings.get("check-from-outside") != "false"

    def is_data_host(self, member_id: str) -> bool:
        data_host = self.hosts.get(self.data_host)
        return data_host.member_id == member_id if data_host else len(self.hosts) == 1

    def list_history(self) -> list[State | FailedDeployment]:
        """Return the states and the failed deployments, starting with the newest."""
        entries: list[State | FailedDeployment] = [*self.states, *self.failures]
        # The deployers' clocks may differ, so the order comes from the numbers.
        entries.sort(key=lambda entry: entry.number if isinstance(entry, State) else entry.after)
        return entries[::-1]

    def find_deployment(self, release: str | None) -> Deployment | None:
        return next(
            (deployment for deployment in self.deployments if deployment.release == release), None
        )

    def get_stated_address(self, label: str) -> str:
        """Return a host's entry in the deployed [addresses], or "" if it has none."""
        settings = self.states[-1].settings if self.states else {}
        return str(json.loads(settings.get("addresses", "{}")).get(label, ""))

    def format_command(self, service: str, arguments: str) -> str:
        """Format a `stead` command line for the environment that runs as `service`.

        The origin of a release is the project's name, to which the service adds the environment.
        """
        name = self.deployments[-1].release.partition("/")[0] if self.deployments else service
        if not service.startswith(f"{name}-"):
            return f"stead {arguments}"
        return f"stead {arguments} --env {service.removeprefix(f'{name}-')}"


def pick_newest_record(records: Collection[Record]) -> Record:
    def rank(record: Record) -> tuple[int, bool, bool, int]:
        # A restore by an older version of Stead abandons hosts without starting a generation.
        logins = {member.login for member in record.hosts.values()}
        is_abandoned = any(
            other.generation == record.generation
            and logins.intersection(other.abandoned)
            and other.hosts.keys().isdisjoint(record.hosts)
            for other in records
        )
        return record.generation, bool(record.deployments), not is_abandoned, record.revision

    return max(records, key=rank, default=Record())
