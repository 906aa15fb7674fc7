"""Roll back a configuration that breaks a service to the last version that worked.

Like a release, a configuration version is on trial from the start or reconfiguration that applies
it until the service has served for a while. If the service fails during the trial, its host uses
compare-and-set to publish the text of the last good version as the group's next version. All
members therefore roll back, and later changes are merged into a working configuration. If the ring
does not accept that write, the member returns to the good text on its own.

A version that was rolled out in batches is rolled back by its rollout instead.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from steadlib.errors import ConflictError, SteadError
from supervisor.base import clock
from supervisor.model.groups.config import (
    NO_REVISION,
    ConfigDocument,
    ConfigId,
    find_document,
    make_config_key,
)
from supervisor.model.groups.turns import RolloutRole
from supervisor.model.lifecycle.events import BACKOFF_STATES, Event
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service

DEFAULTS: Final = ConfigDocument(NO_REVISION, "")


def find_rollback_document(
    documents: Sequence[ConfigDocument], active_version: ConfigId, served_version: ConfigId | None
) -> ConfigDocument | None:
    """Return the document to roll back to after a failure with version `active_version`.

    Return None if that version did not cause the failure. `documents` lists the stored versions,
    newest first.

    `served_version` is the version with which the service last served. It is NO_REVISION if the
    service served without a group configuration, and None if it has never served.
    """
    if not documents or served_version is None:
        return None
    newest = documents[0]
    # A version that belongs to a rollout is rolled back by that rollout.
    if not active_version.matches(newest.id) or newest.uses_rollout:
        return None
    good = find_document([*documents, DEFAULTS], served_version)
    if good is None or good.read_error or good.text == newest.text:
        return None
    return good


def is_good_version_failing(
    documents: Sequence[ConfigDocument], active_version: ConfigId, served_version: ConfigId | None
) -> bool:
    """Return whether the failing version is the last good one or has the same text.

    If so, the failure has another cause and must not roll back a version that is applied in the
    meantime.
    """
    if served_version is None:
        return False
    active = find_document([*documents, DEFAULTS], active_version)
    served = find_document([*documents, DEFAULTS], served_version)
    has_same_text = active is not None and served is not None and active.text == served.text
    return active_version.matches(served_version) or has_same_text


def choose_rollback(
    documents: Sequence[ConfigDocument],
    active_version: ConfigId,
    served_version: ConfigId | None,
    trial_passed_version: ConfigId | None,
) -> tuple[ConfigId | None, ConfigDocument | None]:
    """Choose the version that counts as good after a failure with version `active_version`.

    Return that version together with its document, or with None if nothing has to be restored.

    `served_version`, with which the service last served, is preferred. It may have served only
    briefly, however, and may itself be the version that is failing. The fallback is then
    `trial_passed_version`, the last version that passed its entire trial.
    """
    for version in (served_version, trial_passed_version):
        if not is_good_version_failing(documents, active_version, version):
            return version, find_rollback_document(documents, active_version, version)
    return None, None


def _to_fields(**versions: ConfigId | None) -> dict[str, object]:
    """Return the fields of the service's record that store these versions."""
    fields: dict[str, object] = {}
    for name, version in versions.items():
        fields[name], fields[f"{name}_hash"] = version or (None, "")
    return fields


class ConfigTrial(ServicePart):
    """The component that puts a service's new configuration versions on trial.

    The last good versions are stored in the service's record, its persistent state on this host:

    - `proven` is the version with which the service last served, however briefly.
    - `steady` is the last version that passed its entire trial.
    - `run.revision` is the version that the current process received.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        # A command that would have fixed the last version that was rolled back.
        self.suggested_command = ""
        self._rollback_reason = ""

    @property
    def rollback_reason(self) -> str:
        """Why a version was rolled back since the service was last loaded or started, or ""."""
        return self._rollback_reason

    def forget_rollback(self) -> None:
        self._rollback_reason = ""

    @property
    def _rendered(self) -> ConfigId:
        state = self._service.configuration.state
        return ConfigId(state.effective_version, state.effective_hash)

    @property
    def _running(self) -> ConfigId:
        run = self._service.records.current.run
        return ConfigId(run.revision, run.revision_hash)

    def _get_good_versions(self) -> tuple[ConfigId | None, ConfigId | None]:
        record = self._service.records.current
        return (
            None if record.proven is None else ConfigId(record.proven, record.proven_hash),
            None if record.steady is None else ConfigId(record.steady, record.steady_hash),
        )

    def on_trial_passed(self) -> None:
        """Mark the current version as good after it has served for the entire trial."""
        self._service.records.save(**_to_fields(proven=self._rendered, steady=self._rendered))

    def record_rollback_target(self) -> None:
        """Record the rollback target before the process receives a new version.

        The target is the version that is serving now, however briefly it has served.
        """
        records = self._service.records
        if self._service.machine.serving:
            records.save(**_to_fields(proven=self._running))

    def inherit_status(self) -> None:
        """Mark a new version as good if it affects nothing and the previous version was good."""
        proven, steady = self._get_good_versions()
        if proven is not None and proven.matches(self._running):
            if steady is not None and steady.matches(self._running):
                steady = self._rendered
            self._service.records.save(**_to_fields(proven=self._rendered, steady=steady))

    def on_failure(self, reason: str, *, starting: bool, hook: str = "") -> None:
        """Roll back the configuration if it is to blame for a failure.

        This is called when the service fails to start, crashes, is unhealthy or cannot be
        reconfigured. `reason` describes the failure, and `hook` names the failed hook, if any.
        """
        service = self._service
        # `pin` is the configuration version that a rollout has selected for this host. A higher
        # version was applied without a rollout, so no rollout would roll it back.
        pin = service.records.current.pin
        role = service.host.rollout_driver.get_role(service.spec.service_group)
        is_managed_by_rollouts = (
            service.host.rollout_driver.follows_rollouts(service.spec)
            and pin is not None
            and (self._rendered.version <= pin or role is RolloutRole.SWITCHING)
        )
        if service.job is not None or is_managed_by_rollouts:
            return
        documents = service.host.group_configs.list_all(service.spec.service_group)
        # For a running process, use the version that it actually received.
        active_version = self._rendered if starting else self._running
        proven, steady = self._get_good_versions()
        served_version, good_document = choose_rollback(documents, active_version, proven, steady)
        if served_version != proven:
            service.records.save_later(**_to_fields(proven=served_version, steady=served_version))
        if good_document is not None:
            self._rollback_reason = f"version {documents[0].version} failed: {reason}"
            self.suggested_command = service.port_conflict.suggested_command if starting else ""
            _ = service.error_boundary.spawn(
                lambda: self._roll_back(documents[0].id, good_document, reason, hook),
                "configuration rollback",
            )

    async def _roll_back(
        self, failed: ConfigId, good_document: ConfigDocument, cause: str, hook: str
    ) -> None:
        service, host = self._service, self._service.host
        group, hostname = service.spec.service_group, host.sys.hostname
        version = failed.version
        failure = f"failed on {hostname}: {cause}"
        reason = f"version {version} {failure}"
        document = ConfigDocument(
            version + 1,
            good_document.text,
            author=f"stead@{hostname}",
            applied_at=clock.wall(),
            reason=reason,
            reverted_version=version,
            failure=failure,
            failed_hook=hook,
            spec=good_document.spec,
        )
        rollback_target = (
            f"version {good_document.version}"
            if good_document.version
            else "the package's defaults"
        )
        try:
            await host.ring.put(make_config_key(group), document.encode_body(), expect=version)
        except ConflictError:
            return  # A newer version exists and will be tried immediately.
        except SteadError as error:
            reason += f"; only this host is rolled back to {rollback_target}: {error}"
            host.journal.write("config", str(group), reason, level="warning")
            service.configuration.fall_back(failed, good_document, reason)
            if service.machine.state in BACKOFF_STATES:
                service.send(Event.RESTART, reason)
            service.retry_or_rerender()
            return
        host.journal.write(
            "config",
            str(group),
            f"{reason}; rolled back to {rollback_target} (saved as version {document.version})",
            level="warning",
        )
        host.sync.notify_services_soon()
