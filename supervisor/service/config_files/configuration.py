"""Render a service's configuration files and track which version is in effect.

Templates can read the census, which lists the members of all service groups, and the service's
binds, which are the members of the groups that it depends on.
If the newest version cannot be used, this module also records why. See reconfigure.py for what
happens after the files change, and auto_rollback/configuration.py for rollbacks.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from msgspec import Struct
from msgspec.structs import replace

from hart.runtime import service_dir
from steadlib.errors import InputError, NotFoundError, SteadError, StorageError, TemplateError
from supervisor.base.text import quote_log_lines, shorten_line
from supervisor.model.groups.census import Census, ConfigReport, GroupMember
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, ConfigId, find_document
from supervisor.model.lifecycle import order
from supervisor.model.lifecycle.events import UP_STATES
from supervisor.model.spec.spec import BindingMode, ServiceSpec, select_binds
from supervisor.model.storage.kept_configs import write_kept
from supervisor.model.storage.record import LocalFallback
from supervisor.model.template_rendering.config_fallback import apply_newest_valid
from supervisor.model.template_rendering.config_state import ConfigState, build_config_report
from supervisor.model.template_rendering.core.binds import (
    NotFedError,
    find_last_members,
    get_visible_census,
    resolve_binds,
)
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    Rendering,
    configure_newest,
    merge_and_validate_config,
)
from supervisor.model.template_rendering.rendering import (
    get_proxy_routes,
    list_proxy_restrictions,
    render_release,
)
from supervisor.model.template_rendering.secret_values import (
    SecretsUnreadError,
    SecretValues,
    redact_secrets,
)
from supervisor.model.template_rendering.secrets import list_secret_texts
from supervisor.model.template_rendering.templates import template_paths

if TYPE_CHECKING:
    from supervisor.service.instance import Service

SELECTED_KEPT: Final = 3  # This covers the desired state, the target and the state before them.
FALLBACK_REASON_MAX: Final = 2000  # The reason quotes a log, and is kept in the service's record.


class WatchedState(Struct, frozen=True):
    """A snapshot of the ring state that a service depends on.

    Two snapshots are equal if nothing relevant to the service has changed.

    Attributes:
        visible_members: The members of its own group and of its binds that the templates can read.
        config_marker: A value that changes with the version of the group's configuration.
        files: The files that were uploaded to the group.
        unmet_dependency: The local service that it must wait for before it starts, if any.
        routes: The routes and the restrictions of their sites, if the service is a reverse proxy.
        address: The service's tunnel address, if it has one.
    """

    visible_members: object
    config_marker: object
    files: object
    unmet_dependency: object
    routes: object
    address: str


class ServiceConfiguration:
    """The configuration state of one service.

    `degraded_reason` explains why the service is running with an outdated configuration or with
    binds that have lost their members.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self.state = ConfigState()
        self.degraded_reason = ""
        # The snapshot at the last rendering or notification.
        self._snapshot: WatchedState | None = None
        # The version that the service last ran before this supervisor started, and the group's
        # newest version when that one turned out to be missing.
        self._previous_version = service.records.current.run.revision
        self._version_at_loss: int | None = None
        self._accepts_lost_binds = False
        self._kept_ids: set[ConfigId] = set()

    def accept_lost_binds(self) -> None:
        """Let the service start with the last known members of its binds, until they recover."""
        self._accepts_lost_binds = True

    @property
    def missing_version_reason(self) -> str:
        """Which configuration version the service needs but this host does not have, or ""."""
        service = self._service
        configs, group = service.host.group_configs, service.spec.service_group
        if pin := service.records.current.pin:
            try:
                configs.candidates(
                    group, pinned_version=pin, pinned_hash=service.records.current.pin_hash
                )
            except NotFoundError:
                return f"configuration {pin} is not in this host's history"
        elif self._version_at_loss == configs.current_version(group):
            return (
                f"configuration {self._previous_version} is not in this host's history, so the "
                f"service uses version {self.state.effective_version}"
            )
        return ""

    @property
    def next_document(self) -> ConfigDocument | None:
        """The configuration that the next start tries first. Raises NotFoundError if it is lost."""
        return self._list_candidates(NO_REVISION)[0]

    def _detect_lost_version(self) -> None:
        """Notice once that the group's history ends before the version that the service last ran.

        Without a rollout, nothing says whether the history was lost or was reset on purpose. The
        service therefore runs, and the loss is reported until the next version arrives.
        """
        service = self._service
        newest = service.host.group_configs.current_version(service.spec.service_group)
        if self._version_at_loss is None and newest < self._previous_version:
            self._version_at_loss = newest

    def take_snapshot(self, census: Census) -> tuple[WatchedState | None, WatchedState]:
        """Take a snapshot of the relevant ring state and return (previous, current).

        The previous snapshot is from the last call or the last rendering.
        """
        service, host = self._service, self._service.host
        spec, group = service.spec, service.spec.service_group
        unmet_dependency = (
            order.describe_unmet_dependency(spec, service.dependency_states)
            if spec.after or spec.requires_ready or census.network.range is not None
            else None
        )
        # `pin` is the configuration version that a rollout has selected, if any.
        record = service.records.current
        documents = host.group_configs.get_change_marker(group, record.pin, record.pin_hash)
        prepared, member_id = service.run.prepared, host.sys.member_id
        routes = (
            (get_proxy_routes(host, census), list_proxy_restrictions(host, spec))
            if prepared is not None and prepared.receives_routes
            else None
        )
        # The other members of the service's own group are ignored only if they cannot matter: the
        # service is running normally, and its templates do not read them.
        with_peers = (
            prepared is None
            or prepared.templates.uses_peers
            or service.machine.state not in UP_STATES
            or bool(self.degraded_reason)
        )
        members = get_visible_census(spec, census, member_id, with_peers=with_peers)
        previous = self._snapshot
        current = WatchedState(
            visible_members=members,
            config_marker=documents,
            files=host.group_files.records(group),
            unmet_dependency=unmet_dependency,
            routes=routes,
            address=census.network.get_address(
                str(group), member_id, is_chosen=spec.private_network
            ),
        )
        self._snapshot = current
        return previous, current

    def load_adopted(self, prepared: PreparedRelease) -> None:
        """Load the configuration of a process that a previous supervisor started.

        The files are not rendered until the initial sync with the ring is complete.
        """
        service, record = self._service, self._service.records.current
        try:
            accepted = configure_newest(
                service.host,
                service.spec,
                prepared,
                service.host.group_configs,
                min_version=record.run.revision,
                pinned_version=record.pin,
                pinned_hash=record.pin_hash,
            )
        except SteadError as error:
            self.degraded_reason = str(error)
            return
        cfg, _ = accepted.result
        service.run.set_adopted_config(cfg)
        service.secrets.prefetch(cfg)
        self.state = ConfigState(
            newest_version=accepted.newest_version,
            document=accepted.document,
            rejection_reason=accepted.rejection_reason,
        )
        self.degraded_reason = accepted.rejection_reason

    def render(self, prepared: PreparedRelease, *, waiting: bool) -> Rendering:
        """Render the files with the current binds and the newest valid configuration.

        A configuration is valid if the release accepts it. If `waiting` is true, the service has
        not started yet, and a strict bind without members is an error. Otherwise, such a bind keeps
        its last known members, and the configuration never reverts to an older version.
        """
        service, host, spec = self._service, self._service.host, self._service.spec
        census = host.sync.refresh_render_census() if waiting else host.sync.render_census
        self.take_snapshot(census)
        self._detect_lost_version()
        was_leader = not waiting and service.reconfiguration.was_leader
        secrets = service.secrets.get_values(starting=waiting)
        last_members = service.run.bound_members
        if waiting:
            last_members = find_last_members(spec, census) if self._accepts_lost_binds else {}
        bound_members, lost_binds_message = resolve_binds(
            spec, prepared.package.metadata, census, last_members, is_waiting_to_start=waiting
        )
        if not lost_binds_message:
            self._accepts_lost_binds = False
        with service.secrets.fetch_if_missing():
            accepted = apply_newest_valid(
                self._list_candidates(NO_REVISION if waiting else self.state.effective_version),
                lambda document: self.render_with(
                    prepared,
                    document=document,
                    census=census,
                    binds=bound_members,
                    secrets=secrets,
                    was_leader=was_leader,
                ),
            )
        service.secrets.record_used(accepted.result.cfg, secrets)
        service.run.set_bound_members(bound_members)
        self.state = ConfigState(
            newest_version=accepted.newest_version,
            document=accepted.document,
            rejection_reason=accepted.rejection_reason,
        )
        if (fallback := service.records.current.fallback) is not None:
            self.state = replace(
                self.state,
                newest_version=fallback.failed.version,
                rejection_reason=fallback.reason,
            )
        self.degraded_reason = "; ".join(
            filter(None, (lost_binds_message, self.state.rejection_reason))
        )
        self._keep_documents()
        return accepted.result

    def render_with(
        self,
        prepared: PreparedRelease,
        *,
        document: ConfigDocument | None,
        census: Census,
        binds: Mapping[str, Sequence[GroupMember]],
        secrets: SecretValues,
        was_leader: bool = False,
        spec: ServiceSpec | None = None,
    ) -> Rendering:
        """Render the files, without blaming the templates for an election in a bound group."""
        host, spec = self._service.host, spec or self._service.spec
        try:
            return render_release(
                host,
                spec,
                prepared,
                document=document,
                census=census,
                binds=binds,
                secrets=secrets,
                was_leader=was_leader,
                relay_ports=self._service.relays.ports,
            )
        except TemplateError:
            for name, (member, *_) in binds.items():
                if (
                    host.leases.count_electors(member.group)
                    and census.leader(member.group) is None
                    and prepared.templates.may_read("bind", name, "leader")
                ):
                    raise NotFedError(
                        f"service {spec.name}", f"is waiting for a leader of {member.group}"
                    ) from None
            raise

    def fall_back(self, failed: ConfigId, good: ConfigDocument, reason: str) -> None:
        """Use a good document on this host alone, for as long as the failed one is the newest."""
        fallback = LocalFallback(failed, good.id, shorten_line(reason, FALLBACK_REASON_MAX))
        self._service.records.save(fallback=fallback)

    def _list_candidates(self, min_version: int) -> Sequence[ConfigDocument | None]:
        service, record = self._service, self._service.records.current
        candidates = service.host.group_configs.candidates(
            service.spec.service_group, min_version, record.pin, record.pin_hash
        )
        if (fallback := record.fallback) is None:
            return candidates
        documents = service.host.group_configs.list_all(service.spec.service_group)
        good = find_document([*documents, ConfigDocument(NO_REVISION, "")], fallback.good)
        if good and candidates[0] and candidates[0].id == fallback.failed:
            return [good]
        service.records.save(fallback=None)
        return candidates

    def _keep_documents(self) -> None:
        """Save what the service uses or may return to, before the ring prunes it."""
        service, record = self._service, self._service.records.current
        host, group = service.host, service.spec.service_group
        needed = {
            ConfigId(self.state.effective_version, self.state.effective_hash),
            ConfigId(record.run.revision, record.run.revision_hash),
            ConfigId(record.proven or NO_REVISION, record.proven_hash),
            ConfigId(record.steady or NO_REVISION, record.steady_hash),
            *host.group_configs.list_selected(group)[:SELECTED_KEPT],
        } - {ConfigId(NO_REVISION)}
        if needed <= self._kept_ids:
            return
        available = host.group_configs.list_all(group)
        documents = {wanted: find_document(available, wanted) for wanted in sorted(needed)}
        found_ids = {wanted for wanted, document in documents.items() if document is not None}
        if not found_ids <= self._kept_ids:
            # A full disk must not prevent a start. The next rendering tries again.
            with suppress(StorageError):
                write_kept(host.settings.records_dir, group, [*filter(None, documents.values())])
                self._kept_ids = found_ids

    def render_dry_run(
        self,
        prepared: PreparedRelease,
        document: ConfigDocument | None,
        *,
        census: Census | None = None,
        spec: ServiceSpec | None = None,
    ) -> Rendering:
        """Render the files of another release, configuration or spec as a dry run.

        Nothing is written to disk. Rendering errors propagate to the caller.
        """
        service, host, spec = self._service, self._service.host, spec or self._service.spec
        secrets = service.secrets.get_values(starting=True)
        census = census or host.census
        # Validate first, so that an invalid configuration is rejected regardless of the binds.
        merge_and_validate_config(host, spec, prepared, document, secrets)
        bound_members, _ = resolve_binds(
            spec,
            prepared.package.metadata,
            census,
            service.run.bound_members,
            is_waiting_to_start=False,
        )
        with service.secrets.fetch_if_missing():
            return self.render_with(
                prepared,
                document=document,
                census=census,
                binds=bound_members,
                secrets=secrets,
                spec=spec,
            )

    @property
    def lacks_strict_bind(self) -> bool:
        """Whether a start would have to wait for a bind to get a member."""
        service, prepared = self._service, self._service.run.prepared
        if prepared is None or service.spec.binding_mode is not BindingMode.STRICT:
            return False
        binds = select_binds(service.spec, prepared.declared_binds).binds
        census = service.host.sync.render_census
        return not all(census.serving_members(bind.group) for bind in binds)

    @property
    def start_error(self) -> InputError | None:
        """The error, such as an unreadable file, that would prevent a restart, or None."""
        prepared = self._service.run.prepared
        try:
            if prepared is not None:
                self.render_dry_run(prepared, self.state.document)
        except InputError as error:
            return error
        except SteadError:  # A missing bind or secret may become available again.
            pass
        return None

    def record_render_error(self, error: Exception) -> None:
        """Record why no configuration version can be rendered, and keep the current files."""
        newest = self._service.host.group_configs.current_version(self._service.spec.service_group)
        message = str(error)
        is_invalid = isinstance(error, InputError)
        # A secret that is unread has either failed to load or is still being fetched.
        has_unreadable_secret = isinstance(error, SecretsUnreadError) and error.has_read_error
        is_reading_secret = isinstance(error, SecretsUnreadError) and not error.has_read_error
        is_rejected = is_invalid or has_unreadable_secret
        self.state = replace(
            self.state,
            newest_version=newest,
            rejection_reason=message if is_rejected else "",
            waiting_for="" if is_rejected else message,
            is_pending=is_reading_secret,
        )
        # In other states, the start preparation reports the reason.
        if self._service.machine.state in UP_STATES:
            self.degraded_reason = (
                f"the new configuration was not applied: {message}" if is_invalid else message
            )

    def write_files(self, prepared: PreparedRelease, rendering: Rendering) -> None:
        """Write the rendered files to the service directory."""
        records = self._service.records
        previous_files = set(records.current.rendered)
        if not previous_files:
            previous_files = self._find_leftover_files(prepared) - rendering.files.keys()
        service_dir.write_rendered_files(
            prepared.service_dir,
            rendering.files,
            prepared.account,
            previous_paths=previous_files,
            secret_paths=rendering.secret_paths,
        )
        records.save(rendered=tuple(sorted(rendering.files)))

    def _find_leftover_files(self, prepared: PreparedRelease) -> set[str]:
        """Return the files in the service directory that other releases have rendered.

        This is needed when there is no record of rendered files, because Habitat's supervisor
        leaves such files behind.
        """
        service, host = self._service, self._service.host
        other_releases = [
            package.path
            for package in host.installed_packages.list(service.spec.ident.family)
            if package.path != prepared.package.path
        ]
        paths = {
            path
            for other in other_releases
            for path in template_paths(other)
            if (prepared.service_dir / path).is_file()
        }
        if leftovers := sorted(paths - template_paths(prepared.package.path)):
            host.journal.write(
                "service",
                service.name,
                f"removing files left by another release: {', '.join(leftovers)}",
            )
        return paths

    @property
    def is_applied(self) -> bool:
        """Whether the process is using the most recently rendered files."""
        rendering = self._service.run.rendering
        if rendering is None:
            return False
        return dict(self._service.records.current.run.applied) == dict(rendering.digests)

    @property
    def report(self) -> ConfigReport:
        """The service's report on the group's configuration, with secrets redacted."""
        service = self._service
        last_output = quote_log_lines(service.start_log.displayed_lines[-1:])
        acted_on = self.is_applied or service.reconfiguration.keeps_configuration
        is_waiting_for_turn = (
            bool(service.turn.wait_reason)
            and service.records.current.run.revision != self.state.effective_version
        )
        has_taken_over = service.overlap.serving_old_run is None
        report = build_config_report(
            self.state,
            service.machine.state,
            "; ".join([service.machine.reason, *last_output]),
            applied=service.records.current.run.revision,
            acted_on=acted_on and has_taken_over and not is_waiting_for_turn,
            blocked=service.preparation.blocked_reason,
            trouble=service.reconfiguration.last_error,
        )
        report = replace(report, active_hash=service.records.current.run.revision_hash)
        if not report.failure_reason:
            return report
        return replace(
            report,
            failure_reason=redact_secrets(report.failure_reason, list_secret_texts(service.run)),
        )
