"""Plan the configuration of a fleet's groups with the host file's planner."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from msgspec.structs import replace

from hart.config.layers import merge
from hart.config.secret_reference import KEY, RING, SecretReference, references
from hart.toml import dumps, loads
from stead.fleet.fleet_file import FleetFile, SecretKey
from stead.fleet.ring import Ring, RingState
from stead.fleet.steps import Step
from steadlib.errors import ConfigError, ConflictError, ErrorCode, ServiceError
from supervisor.cli.host.host_file import build_config_request
from supervisor.cli.host.host_plan import (
    AppliedConfig,
    CurrentHost,
    DesiredHost,
    HostStep,
    plan_config_steps,
)
from supervisor.features.fleet.planning_messages import (
    CheckGroups,
    GroupDraft,
    GroupFacts,
    GroupVerdict,
)
from supervisor.features.notifications.message import SECRETS_GROUP
from supervisor.model.groups.config_diff import values_equal
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.disclosure import nest_value


def read_config(facts: GroupFacts) -> dict[str, object]:
    return loads(facts.config or "", thing="the stored configuration")


def build_reference(key: SecretKey) -> dict[str, str]:
    return {KEY: str(SecretReference(RING, f"{key.group}/{key.key}"))}


class ConfigPlan:
    """The configuration that a file gives its groups.

    `versions` holds the version of each group that matches the file, once the steps have run.
    `rollbacks` has an error for each configuration that is not applied because it was rolled back.
    """

    def __init__(
        self, ring: Ring, fleet: FleetFile, state: RingState, *, is_depot_new: bool = False
    ) -> None:
        self._is_depot_new = is_depot_new  # Hosts trust a new depot only after the publication.
        self._ring, self._fleet, self._state = ring, fleet, state
        self.versions: dict[str, int] = {}
        self.verdicts: dict[str, GroupVerdict] = {}
        self.rollbacks: list[ServiceError] = []

    def _describe_stored(self, group: str) -> AppliedConfig:
        """Describe a stored configuration. Its values stay hidden unless its package is known."""
        facts, verdict = self._state.get_group(group), self.verdicts.get(group)
        secret_keys = frozenset(key.key for key in self._fleet.secret_keys if key.group == group)
        return AppliedConfig(
            version=facts.newest_version,
            table=None if facts.config is None else read_config(facts),
            secret_keys=secret_keys.union(verdict.secret_keys if verdict else ()),
            declared_keys=frozenset(verdict.declared_keys if verdict else ()),
            has_local_service=verdict is not None and not verdict.unchecked_reason,
        )

    def _compare(self, desired: DesiredHost, notes: list[str]) -> Iterator[HostStep]:
        current = {group: self._describe_stored(str(group)) for group in desired.config}
        return plan_config_steps(desired, CurrentHost(config=current), notes)

    def _build_desired(self, notes: list[str]) -> DesiredHost:
        """Return each group's table, with its kept values and the references to its secrets."""
        keys = [key for key in self._fleet.secret_keys if key.group != SECRETS_GROUP]
        groups = {*map(str, self._fleet.desired.config), *(key.group for key in keys)}
        tables = {group: read_config(self._state.get_group(group)) for group in groups}
        for step in self._compare(self._fleet.desired, notes):
            tables[step.subject] = dict(step.config_table or {})
        for key in keys:
            tables[key.group] = merge(tables[key.group], nest_value(key.key, build_reference(key)))
        return DesiredHost(config={ServiceGroup.parse(group): tables[group] for group in groups})

    def build_steps(self, notes: list[str]) -> Iterator[Step]:
        """Validate all groups, and yield a step for each one whose configuration differs."""
        desired = self._build_desired(notes)
        for name in map(str, desired.config):
            if version := self._state.get_group(name).version:
                self.versions[name] = version
        targets = {
            step.subject: dumps(step.config_table or {}) for step in self._compare(desired, notes)
        }
        self._check(targets, notes)
        converted = {
            ServiceGroup.parse(group): loads(self.verdicts[group].config, thing=group)
            for group in targets
        }
        for step in self._compare(DesiredHost(config=converted), notes):
            group, facts = step.subject, self._state.get_group(step.subject)
            if version := self.verdicts[group].rolled_back_version:
                self.versions[group] = version
                self.rollbacks.append(self._build_rollback_error(group, version))
                continue
            effects = self._predict_effects(step) if facts.members else []
            dropped = references(read_config(facts)).keys() - references(step.config_table or {})
            if dropped:
                effects.append("a secret is no longer used")
            declared_version = self._state.fleet.declaration.config_versions.get(group)
            yield Step(
                "configure",
                group,
                "; ".join([step.reason, *effects]),
                self._state.name_members(facts.members),
                step.changes,
                facts.author if any(change.before is not None for change in step.changes) else "",
                undoes_manual_change=facts.version != declared_version,
                is_removal=bool(dropped),
                run=partial(self._store, step),
            )

    def _check(self, targets: dict[str, str], notes: list[str]) -> None:
        fleet, declared = self._fleet, self._state.fleet.declaration.config_versions
        specs = {str(spec.service_group): spec for spec in fleet.desired.services.values()}
        drafts = {
            group: GroupDraft(
                spec=specs[group].render() if group in specs else "",
                config=targets.get(group, self._state.get_group(group).config or ""),
                declared_version=declared.get(group, 0),
            )
            for group in sorted({*specs, *targets})
        }
        self.verdicts = self._ring.send(
            CheckGroups(drafts=drafts, depot_url=fleet.depot_url, origin_keys=fleet.origin_keys)
        )
        for group, verdict in self.verdicts.items():
            if verdict.error:
                tables = [f"[service.{specs[group].name}]"] if group in specs else []
                if group in targets:
                    tables.append(f'[config."{group}"]')
                place = f"{fleet.source} {' with '.join(tables)}"
                raise ConfigError(place, verdict.error, next="correct the file and apply it again")
            if verdict.unchecked_reason:
                reason = "the depot is new" if self._is_depot_new else verdict.unchecked_reason
                notes.append(f"{group} is not validated yet: {reason}")

    def _predict_effects(self, step: HostStep) -> list[str]:
        """Have the responding host render the configuration, if it runs the service."""
        stored = self._state.get_group(step.subject).secrets
        if any(
            key.group == step.subject and key.key not in stored for key in self._fleet.secret_keys
        ):
            return []
        request = replace(build_config_request(step, dry_run=True), expected_version=None)
        return [f"effect: {row.effect}" for row in self._ring.send(request, shown=False).effects]

    def _store(self, step: HostStep) -> None:
        try:
            version = self._ring.send(build_config_request(step), shown=False).version
        except ConflictError:
            facts = self._ring.fetch_state().get_group(step.subject)
            if not values_equal(read_config(facts), step.config_table):
                raise
            version = facts.version  # Another command is applying the same file.
        self.versions[step.subject] = version

    def _build_rollback_error(self, group: str, version: int) -> ServiceError:
        return ServiceError(
            f'{self._fleet.source} [config."{group}"]',
            f"was version {version}, which was rolled back, so it is not applied again",
            next=f"correct the file, or retry with stead config revert {group} {version}",
            error_code=ErrorCode.CONFIG_ROLLED_BACK,
        )
