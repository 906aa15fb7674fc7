"""Back up one service of this host, and archive its write-ahead log if it is PostgreSQL.

One host of a group is *responsible* for its backups, unless each host has *separate* data.
core/backup_rules.py decides which one, and when a backup is due. A worker process does the work.

- The *place* is the file's backup location, or HOST_PLACE for this host's own disk. Only a backup
  at a location also has the group's secrets, uploaded files and packages.
- The *digest* identifies the release and the secrets. A new digest makes a backup due early, and so
  does a new *generation* of the data, which each restore or move begins. The latest generation in
  the ring is `known`, and the one on this host is `held`.
- A *checkpoint* advances before each backup. If the directory's is behind that of its backups, the
  disk was *reverted* to a snapshot, and its old data must not become the newest backup.
"""

from __future__ import annotations

import asyncio
import json
from base64 import b64encode
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from functools import partial
from math import inf
from typing import Any, Final

from msgspec.structs import replace

from hart.config.secret_reference import references
from steadlib.errors import ConflictError, InputError, SteadError, UnavailableError, with_next
from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.api.commands.configuration.config_secret import name_secret_in_use
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback, ignore
from supervisor.base.text import shorten_line
from supervisor.fleet.core import backup_copy_rules, backup_rules
from supervisor.fleet.core.data_reports import (
    FIRST_GENERATION,
    BackupReport,
    Checkpoint,
    Generation,
)
from supervisor.fleet.core.data_start_rules import Situation
from supervisor.fleet.core.declaration import ConfigScope, DeclaredBackups
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.project_variables import list_owned
from supervisor.fleet.core.service_backup_record import collect_record
from supervisor.fleet.data import checkpoints
from supervisor.fleet.data.observer import get_kind
from supervisor.fleet.data.obstacle_texts import format_restore_command
from supervisor.fleet.data.records import DataRecords
from supervisor.fleet.data.ring_view import RingView
from supervisor.fleet.data.saved_secrets import read_saved_secrets
from supervisor.fleet.data.worker_tasks import Activity, run_task
from supervisor.fleet.data.written_stores import record_store
from supervisor.gossip.records.digest import hash16
from supervisor.model.backups.backup_state import (
    CREDENTIALS_FILE,
    HOST_PLACE,
    KEY_FILE,
    SSH_KEY_FILE,
    STATE_FILE,
    BackupState,
)
from supervisor.model.backups.data_loss import UPLOAD_LAG_S
from supervisor.model.backups.log_state import (
    LAG_MAX_S,
    LEASE_FILE,
    LEASE_FILE_S,
    LOG_STATE_FILE,
    LogState,
)
from supervisor.model.backups.tasks import (
    ArchiveLog,
    BackUp,
    Location,
    ReadCheckpoint,
    ReadGeneration,
    SavedGroup,
    ServerLogin,
    get_private_dir,
)
from supervisor.model.secrets import sealed
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.model.spec.spec import ServiceGroup, Topology
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.service.instance import Service

BACKUP_RETRY_S: Final = (15.0, 3600.0)
ARCHIVER_RETRY_S: Final = (2.0, 60.0)
# A release or a secret is saved once it has lasted this long, so a rollout causes one backup.
SETTLE_S: Final = 5.0
# A backup on the host has no release and no secrets, so it can wait until a rollout is over.
# The first one after a move, a takeover or a restore cannot, because the host has no other.
HOST_SETTLE_S: Final = 60.0
SAVED_DOCUMENTS: Final = ("certificates", "certificate/")
LOOPBACK: Final = "127.0.0.1"
ANY_ADDRESSES: Final = ("*", "0.0.0.0", "::")  # noqa: S104


def read_location(host: Host, backups: DeclaredBackups, service: str) -> Location:
    """Return a service's access to its backups, or raise the error of reading its secrets."""
    if service not in backups.services:
        return Location(place=HOST_PLACE, key="", access="{}")  # The worker has its own key.
    read = partial(sealed.read, host.records, host.ring.identity.key)
    group = backup_rules.get_key_group(service)
    try:
        key, access = read(f"{group}/{backups.key_name}"), read(f"{group}/{backups.access_name}")
    except SteadError as error:
        cause = f"cannot be read on {host.sys.hostname}"
        advice = "list the host in the fleet file, and apply the file again"
        raise UnavailableError(f"the backup key of {service}", cause, next=advice) from error
    return Location(place=backups.place, key=key, access=access)


def find_login(service: Service) -> ServerLogin | None:
    """Return the login for streaming the log, if the service is a running PostgreSQL server."""
    prepared, rendering = service.run.prepared, service.run.rendering
    if prepared is None or rendering is None or get_kind(prepared) != "postgresql":
        return None
    config: Mapping[str, Any] = rendering.context["cfg"]
    address = str(config.get("listen", "*")).split(",")[0].strip()
    return ServerLogin(
        host=LOOPBACK if address in ANY_ADDRESSES else address,
        port=int(config["port"]),
        password=str(config.get("replication_password", "")),
    )


def prepare_release(service: Service) -> PreparedRelease:
    """Return the release that has written the data, also if it has yet to start again."""
    if service.run.prepared is not None:
        return service.run.prepared
    package = service.host.installed_packages.get(service.release or service.spec.ident)
    return service.prepare_package(package)


def find_responsible(host: Host, service: Service) -> str:
    group, leader_id = service.spec.service_group, None
    if service.spec.is_job:  # A job does not serve.
        others = (item for item in host.census.inactive.get(str(group), ()) if item.is_reachable)
        return min([host.sys.member_id, *(member.sys.member_id for member in others)])
    if service.spec.topology is Topology.LEADER:
        leader_id, _ = host.leases.leader(group) or ("", 0)
    serving = [member.sys.member_id for member in host.census.serving_members(group)]
    return backup_rules.choose_responsible(serving, leader_id)


def find_project_generation(view: RingView) -> int:
    """Return the latest generation among a project's services, or 0 for the fleet file."""
    names = () if view.declaration.owner == FLEET_FILE else view.declaration.services
    generations = (view.view_other(name).known or FIRST_GENERATION for name in names)
    return max((generation.number for generation in generations), default=0)


class ServiceBackups:
    def __init__(self, host: Host, name: str, wake: Callable[[], None]) -> None:
        self._host, self._name, self._wake = host, name, wake
        self._directory = get_private_dir(host.root, name)
        self._backup = Activity(host, name, wake, BACKUP_RETRY_S)
        self._archiver = Activity(host, name, wake, ARCHIVER_RETRY_S)
        self._responsible_since = 0.0  # A Unix time, or 0.
        self._digest, self._digest_since = "", 0.0
        self._manual_runs = 0
        self._follows_manual_run = False  # Whether the last regular backup was a manual one.
        self._is_separate = False
        self._can_be_reverted = False
        self._may_have_access = True  # Whether a worker may have left the key on this host.
        self.is_stopped_writer = False  # Whether it backs up the stopped service on request.
        self.report: BackupReport | None = None

    @property
    def is_responsible(self) -> bool:
        return bool(self._responsible_since)

    @property
    def is_writer(self) -> bool:
        return self.is_responsible or self.is_stopped_writer

    def stop(self) -> None:
        self._backup.cancel()
        self._archiver.cancel()

    def step(
        self,
        view: RingView,
        service: Service | None,
        seen: Situation | None,
        *,
        has_usable_data: bool,
        keeps_key: bool,
    ) -> float:
        """Start or stop the work, and return the monotonic time of the next step."""
        backups = view.declaration.backups
        if service is None or not view.backup_place:
            self.stop()
            if keeps_key or self._backup.is_running or self._archiver.is_running:
                self._may_have_access = True
            elif self._may_have_access:
                self._delete_access()
            self.report = backup_rules.build_former_report(self._read_state(), view.backup_place)
            self._responsible_since, self.is_stopped_writer = 0.0, False
            return inf
        self._may_have_access = True
        may_have_data = view.settings.is_separate or view.known is not None
        # A service that has been stopped since the supervisor's start has no situation.
        is_unobserved = has_usable_data and not (
            service.spec.should_run or view.settings.is_disposable
        )
        is_separate = seen.is_separate if seen else is_unobserved and view.has_several_hosts
        self._is_separate = is_separate and may_have_data
        self._can_be_reverted = seen is not None and seen.can_be_reverted
        is_responsible = has_usable_data and self._should_back_up(view, service)
        if not is_responsible:
            self.stop()
        self._responsible_since = (self._responsible_since or clock.wall()) if is_responsible else 0
        self.is_stopped_writer = has_usable_data and self._saves_stopped_data(view, service)
        self.report = self._build_report(view, service)
        if not is_responsible:
            return inf
        generation = (view.records.get(self._name).held or FIRST_GENERATION).number
        if login := self.find_archive_login(view, service):
            group = service.spec.service_group if service.spec.topology is Topology.LEADER else None
            inputs = (backups.place, backups.access_name, generation, login, group)
            archive = partial(self._archive, view.records, backups, generation, login, group)
            self._archiver.ensure(inputs, archive)
        else:
            self._archiver.cancel()
        due_at = self._find_due_time(view, service, generation)
        if clock.now() >= due_at and not self._manual_runs:
            is_interim = self._is_interim(view, generation)
            work = partial(self._back_up, view, service, is_scheduled=True, is_interim=is_interim)
            self._backup.ensure((backups, generation), work)
        times = (max(due_at, self._backup.retry_at), self._archiver.retry_at)
        return min((time for time in times if time > clock.now()), default=inf)

    def _is_interim(self, view: RingView, generation: int) -> bool:
        """Return whether a project's backup only follows a new digest or a failed manual one."""
        report, local = self.report, view.records.get(self._name)
        assert report is not None
        if view.declaration.owner == FLEET_FILE or not local.settings_digest:
            return False
        if view.known is not None and not local.has_saved_data:
            return False
        schedule = backup_rules.choose_schedule(view.declaration, self._name)
        now_s, digest = clock.wall(), report.settings_digest
        if self._follows_manual_run:
            report = replace(report, state=replace(report.state, problem=""))
        return backup_rules.find_due_time(report, schedule, generation, digest, now_s) > now_s

    def _should_back_up(self, view: RingView, service: Service) -> bool:
        has_data = view.settings.is_separate or view.records.get(self._name).has_had_files
        if self._is_separate and has_data and (service.serving or service.spec.is_job):
            return True
        return find_responsible(self._host, service) == view.own_id

    def _saves_stopped_data(self, view: RingView, service: Service) -> bool:
        """Return whether this host stands for a stopped group. A replicated one has no leader."""
        spec = service.spec
        if spec.should_run or spec.topology is Topology.LEADER or self.is_responsible:
            return False
        if self._is_separate:
            return True
        hosts = filter(view.is_reachable, view.list_receivers(self._name))
        return not find_responsible(self._host, service) and min(hosts, default="") == view.own_id

    def find_archive_login(self, view: RingView, service: Service) -> ServerLogin | None:
        """Return the login for archiving the log. An archive can follow only one server's data."""
        has_archive = self._name in view.declaration.backups.services and not self._is_separate
        return find_login(service) if has_archive else None

    async def compare(self, view: RingView) -> None:
        """Learn the latest checkpoint that the location has of this host's data directory."""
        current = checkpoints.read_current(view)
        location = read_location(self._host, view.declaration.backups, self._name)
        task = ReadCheckpoint(service=self._name, location=location, owner=current.owner)
        saved = Checkpoint(current.owner, await run_task(self._host, task))
        if current.is_behind(saved):
            view.records.save(self._name, latest_checkpoint=saved)

    async def learn_generation(self, view: RingView) -> None:
        """Learn of a generation that only the location knows, which outdates this host's data."""
        location = read_location(self._host, view.declaration.backups, self._name)
        task = ReadGeneration(service=self._name, location=location)
        number, local = await run_task(self._host, task), view.records.get(self._name)
        if all(number > (item or FIRST_GENERATION).number for item in (local.known, local.held)):
            # Without a token, it gives way to the same generation as its holders report it.
            origin = "continued on another host, as its backups show"
            view.records.save(self._name, known=Generation(number, origin=origin))

    async def _begin_checkpoint(self, view: RingView) -> Checkpoint:
        """Return the next backup's checkpoint, unless reverted data would become the newest."""
        owner = checkpoints.read_current(view).owner
        if owner and self._can_be_reverted and view.backup_place != HOST_PLACE:
            await self.compare(view)
        if error := self._find_reversion(view):
            raise error
        return checkpoints.advance(view, owner)

    def _find_reversion(self, view: RingView) -> ConflictError | None:
        if not (self._can_be_reverted and checkpoints.is_behind(view)):
            return None
        hostname = self._host.sys.hostname
        restore = format_restore_command(self._name, hostname if self._is_separate else "")
        accept = f"stead --on {hostname} svc accept-data {self._name}"
        return ConflictError(
            f"the data of {self._name} on {hostname}",
            "is older than its own backups, as after a return to a snapshot",
            next=f"{restore} --at latest; to keep this data: {accept}",
        )

    def _delete_access(self) -> None:
        for name in (KEY_FILE, CREDENTIALS_FILE, SSH_KEY_FILE):
            (self._directory / name).unlink(missing_ok=True)
        self._may_have_access = False

    async def back_up_now(
        self,
        view: RingView,
        service: Service,
        say: ProgressCallback,
        *,
        test: bool,
        may_expire: bool = True,
    ) -> None:
        self._manual_runs += 1
        try:
            await self._backup.wait()
            await self._back_up(
                view,
                service,
                say,
                is_scheduled=False,
                test=test,
                may_expire=may_expire,
                is_interim=not may_expire and view.declaration.owner != FLEET_FILE,
            )
            self._backup.cancel()  # Forget an earlier failure.
        except SteadError as error:
            self._backup.record_error(error)
            raise
        finally:
            self._manual_runs -= 1
            self._follows_manual_run = True

    async def back_up_elsewhere(
        self, view: RingView, service: Service, location: Location, say: ProgressCallback
    ) -> None:
        """Make and test a backup at another location, which changes no state of the own backups."""
        self._manual_runs += 1
        try:
            await self._backup.wait()
            task = self._build_task(view, service, location, await self._begin_checkpoint(view))
            await run_task(self._host, replace(task, test=True, is_trial=True), say)
        finally:
            self._manual_runs -= 1

    def _find_due_time(self, view: RingView, service: Service, generation: int) -> float:
        assert self.report is not None
        if (digest := self._compute_digest(view, service)) != self._digest:
            self._digest, self._digest_since = digest, clock.now()
        schedule = backup_rules.choose_schedule(view.declaration, self._name)
        now_s = clock.wall()
        if self._is_separate:
            # Another host's restore must not displace the backup that this host may need next.
            generation = self.report.state.generation
        is_on_host = view.backup_place == HOST_PLACE
        wanted_digest = HOST_PLACE if is_on_host else digest
        due_s = backup_rules.find_due_time(self.report, schedule, generation, wanted_digest, now_s)
        if self._backup.problem:
            due_s = now_s
        is_behind = backup_rules.is_behind(self.report, generation, wanted_digest)
        can_wait = is_on_host and bool(self.report.state.saved) and not is_behind
        settle_s = HOST_SETTLE_S if can_wait else SETTLE_S
        return max(clock.now() + (due_s - now_s), self._digest_since + settle_s)

    def _read_state(self) -> BackupState:
        with suppress(OSError, ValueError, InputError):
            return BackupState.from_wire(json.loads((self._directory / STATE_FILE).read_bytes()))
        return BackupState()

    def _build_report(self, view: RingView, service: Service) -> BackupReport:
        place, state = view.backup_place, self._read_state()
        if state.place != place:
            since_s = (self.report.state.since if self.report else 0) or round(clock.wall())
            state = state.for_new_place(place, since_s)
        if not (self._backup.is_running or self._manual_runs):
            state = replace(state, running_since=0.0)  # The worker may have been killed.
        state = state.for_generation((view.records.get(self._name).held or FIRST_GENERATION).number)
        state = replace(state, problem=state.problem or self._backup.problem)
        if error := self._find_reversion(view):
            state = replace(state, problem=with_next(error))
        archives_log = self.find_archive_login(view, service) is not None
        own = BackupReport(
            state=backup_rules.summarize_state(state),
            is_responsible=self.is_responsible,
            is_stopped_writer=self.is_stopped_writer,
            responsible_since=round(self._responsible_since),
            is_separate=self._is_separate,
            settings_digest=view.records.get(self._name).settings_digest,
            log_problem=self._describe_log_problem() if archives_log else "",
            is_log_current=archives_log and self._is_log_current(view),
        )
        if not own.is_responsible or own.is_separate:
            return own
        others = (report.backup for report in view.read_reports(self._name).values())
        return backup_rules.inherit(own, filter(None, others))

    def _read_log_state(self) -> LogState:
        with suppress(OSError, ValueError, InputError):
            return LogState.from_wire(json.loads((self._directory / LOG_STATE_FILE).read_bytes()))
        return LogState()

    def _is_log_current(self, view: RingView) -> bool:
        state, held = self._read_log_state(), view.records.get(self._name).held or FIRST_GENERATION
        is_same = (state.place, state.generation) == (view.backup_place, held.number)
        return self.is_responsible and is_same and abs(clock.wall() - state.until) <= UPLOAD_LAG_S

    def _describe_log_problem(self) -> str:
        now_s = clock.wall()
        if not self._responsible_since or now_s - self._responsible_since < LAG_MAX_S:
            return ""
        state = self._read_log_state()
        if state.is_current(now_s) or (state.is_saving_base and not state.problem):
            return ""
        problem = self._archiver.problem or state.problem or "the archive is behind"
        return shorten_line(problem, backup_rules.PROBLEM_MAX)

    def _list_document_keys(self, service: Service) -> list[str]:
        prefix = f"group/{service.spec.service_group}/"
        saved = (*SAVED_DOCUMENTS, "secret/", "file/")
        keys = self._host.records.document_keys(prefix)
        return [key for key in keys if key.removeprefix(prefix).startswith(saved)]

    def _compute_digest(self, view: RingView, service: Service) -> str:
        """Identify what makes a backup due early. That also gives the archiver any new access."""
        host, keys = self._host, self._list_document_keys(service)
        for group in (SECRETS_GROUP, backup_rules.get_key_group(self._name)):
            keys += host.records.document_keys(sealed.make_secret_prefix(group))
        records = filter(None, map(host.records.get, keys))
        versions = [[record.key, record.version.major] for record in records]
        has_data = view.known is not None
        inputs = [str(service.release), has_data, versions]
        if view.declaration.secret_versions:  # A stored value is saved only once it is in use.
            inputs += sorted(map(str, references(service.run.cfg or {}).values()))
            inputs += [name_secret_in_use(host, SECRETS_GROUP, URL_SECRET_NAME)]
        if config := self._read_project_config(view, service):
            inputs.append(config)
        return hash16(encode(inputs)).hex()[:16]

    def _read_project_config(self, view: RingView, service: Service) -> str:
        """Return the configuration of a project's service. That of a fleet's is in its file."""
        if view.declaration.owner == FLEET_FILE:
            return ""
        document = self._host.group_configs.current(service.spec.service_group)
        return document.values_text if document is not None else ""

    def _collect_group(self, view: RingView, service: Service) -> SavedGroup:
        host, group, release = self._host, service.spec.service_group, str(service.release or "")
        if view.backup_place == HOST_PLACE:  # The key of these backups is stored beside them.
            return SavedGroup(release=release)
        documents = {}
        for record in filter(None, map(host.records.get, self._list_document_keys(service))):
            name = record.key.removeprefix(f"group/{group}/")
            if name.startswith(SAVED_DOCUMENTS) and record.body is not None:
                documents[name] = b64encode(record.body).decode()
        files = {
            file.name: b64encode(file.data).decode() for file in host.group_files.files(group)[0]
        }
        saved = SavedGroup(
            secrets=read_saved_secrets(host, view.declaration, str(group), service.run.cfg or {}),
            files=files,
            documents=documents,
            release=release,
            record=to_plain(collect_record(view.declaration, self._name, release)),
        )
        if view.declaration.owner == FLEET_FILE:  # A project's key must not open a shared webhook.
            alerts = read_saved_secrets(host, view.declaration, SECRETS_GROUP, {})
            return replace(saved, alerts=alerts)
        scope = view.declaration.config_scopes.get(str(group), ConfigScope())
        config = self._read_project_config(view, service)
        return replace(saved, config=config, file_keys=tuple(sorted(list_owned(scope))))

    def _build_task(
        self, view: RingView, service: Service, location: Location, checkpoint: Checkpoint
    ) -> BackUp:
        return BackUp(
            service=self._name,
            kind=get_kind(prepare_release(service)),
            location=location,
            generation=(view.records.get(self._name).held or FIRST_GENERATION).number,
            owner=checkpoint.owner,
            checkpoint=checkpoint.number,
            is_separate=self._is_separate,
            group=self._collect_group(view, service),
            has_data=view.known is not None,
            is_scheduled=False,
            project_generation=find_project_generation(view),
        )

    async def _back_up(
        self,
        view: RingView,
        service: Service,
        say: ProgressCallback = ignore,
        *,
        is_scheduled: bool,
        test: bool = False,
        may_expire: bool = True,
        is_interim: bool = False,
    ) -> None:
        self._follows_manual_run = self._follows_manual_run and is_interim
        checkpoint, is_on_host = await self._begin_checkpoint(view), view.backup_place == HOST_PLACE
        state = self._build_report(view, service).state
        digest = HOST_PLACE if is_on_host else self._compute_digest(view, service)
        location = read_location(self._host, view.declaration.backups, self._name)
        is_kept = not is_interim and backup_rules.is_kept_with_project(
            view.declaration, self._name, clock.wall()
        )
        lacks_log = backup_copy_rules.needs_dump(location.place, view.read_copies().values())
        task = replace(
            self._build_task(view, service, location, checkpoint),
            is_scheduled=is_scheduled,
            test=test,
            may_expire=may_expire,
            is_interim=is_interim,
            needs_dump=is_kept or lacks_log,
            saved=state.saved,
            saved_generation=state.generation,
            tested=state.tested,
            dumped=state.dumped,
            login=self.find_archive_login(view, service),
        )
        await self._record_store(view.records, location.place)
        await run_task(self._host, task, say)
        view.records.save(self._name, settings_digest=digest, has_saved_data=task.has_data)
        await self._record_store(view.records, location.place)  # It may be a new repository.

    async def _record_store(self, records: DataRecords, place: str) -> None:
        stores = records.get(self._name).written_stores
        await record_store(self._host.root, records, self._name, place)
        if records.get(self._name).written_stores != stores:
            self._wake()

    async def _archive(
        self,
        records: DataRecords,
        backups: DeclaredBackups,
        generation: int,
        login: ServerLogin,
        led_group: ServiceGroup | None,
    ) -> None:
        task = ArchiveLog(
            service=self._name,
            kind="postgresql",
            location=read_location(self._host, backups, self._name),
            generation=generation,
            login=login,
            has_lease=led_group is not None,
        )
        await self._record_store(records, backups.place)
        with ExitStack() as stack:
            if led_group is not None:
                renewal = self._renew_lease_file(led_group)
                stack.callback(self._host.tasks.create_task(renewal, name="archive lease").cancel)
            await run_task(self._host, task)
        raise UnavailableError("the archiver", "was stopped")

    async def _renew_lease_file(self, group: ServiceGroup) -> None:
        """Let the archiver clean up while this host leads. A supervisor that hangs stops it too."""
        while True:
            if self._host.leases.token(group) is not None:
                with suppress(OSError):  # The worker may have yet to create the directory.
                    (self._directory / LEASE_FILE).touch(mode=0o600)
            await asyncio.sleep(LEASE_FILE_S / 5)
