"""Validate the groups of a fleet file, and choose the release that each of them will run.

core/release_choice.py lists the possible releases. The first one that accepts the group's spec and
configuration is chosen. If a release's package cannot be read, it is chosen unvalidated, and the
group's hosts validate it before they switch. No package is installed, and no key becomes trusted.

A *draft* is a group as the file would leave it: its configuration, its spec unless the file only
configures it, and its *scope*, the configuration keys that the file owns. The reply for each draft
is a *verdict*, from which `stead apply` prints its plan.

For example, `web` runs release 1, and the file adds a key that only release 2 in its channel
accepts. Release 1 rejects the draft and release 2 passes, so the verdict names release 2.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec import UNSET
from msgspec.structs import replace

from hart.config.layers import PACKAGE_LAYER, layered
from hart.config.misread_values import refuse_misread_values
from hart.config.secret_reference import RING, references, refuse_other_groups
from hart.ident import Ident
from hart.keys.cache import KeyCache, KeyKind, parse_key
from hart.metafiles import Metadata
from hart.toml import dumps
from steadlib.errors import InputError, NotFoundError, SteadError, UsageError
from steadlib.version_check import build_too_old_error
from supervisor.api.commands.configuration import config_store
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.group_comparison import Standing, is_same_spec, read_table
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.release_choice import (
    GroupState,
    follows_channel,
    is_bundled,
    list_candidates,
)
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.group_edits import WantedGroup, compare_edit
from supervisor.fleet.package_needs import read_needs
from supervisor.fleet.planning_messages import (
    CheckGroups,
    GroupVerdict,
    ReadCollation,
    ReadNeeds,
)
from supervisor.fleet.release_settings import ReleaseSettings, reject_draft
from supervisor.model.groups.config import ConfigDocument, parse_document
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, select_binds
from supervisor.model.template_rendering.disclosure import Disclosure
from supervisor.model.template_rendering.release import refuse_non_finite
from supervisor.service.depot.depot_access import Depots


@handler()
async def check_groups(
    host: Host, request: CheckGroups, _: ProgressCallback
) -> dict[str, GroupVerdict]:
    if any(draft.declared_version is not UNSET for draft in request.drafts.values()):
        raise build_too_old_error("your machine")  # It has yet to change anything.
    view, verdicts = read_view(host, request.owner), {}
    for name, draft in request.drafts.items():
        try:
            verdicts[name] = await GroupCheck(view, name, request).run()
        except (InputError, UsageError) as error:
            verdicts[name] = reject_draft(draft, error)
    return verdicts


@handler()
async def list_needs(
    host: Host, request: ReadNeeds, _: ProgressCallback
) -> dict[str, PackageNeeds]:
    """Return what each draft's package needs from the fleet, such as a database login."""
    view, needs = read_view(host, request.owner), {}
    for name in request.drafts:
        if (release := await GroupCheck(view, name, request).find_likely_release()) is not None:
            needs[ServiceGroup.parse(name).service] = read_needs(release)
    return needs


@contextmanager
def open_trial_depots(
    host: Host, request: CheckGroups | ReadCollation | ReadNeeds
) -> Iterator[tuple[Depots, KeyCache, Path]]:
    """Yield the depots and the keys of a request, and a directory for downloads."""
    depots = host.depots
    if request.depot_authority:
        depots = depots.with_declared(request.depot_url, request.depot_authority)
    with TemporaryDirectory(prefix="stead-check-") as directory:
        # A temporary cache verifies the package, so this host does not trust the file's keys.
        keys = KeyCache(Path(directory, "keys"))
        for entry in depots.keys.list():
            if entry.kind is KeyKind.SIGNING_PUBLIC:
                with suppress(SteadError):
                    keys.store(depots.keys.public(entry.key))
        for text in request.origin_keys:
            keys.store(parse_key(text))
        yield depots, keys, Path(directory)


class GroupCheck:
    """The check of one draft. It raises InputError or UsageError for an invalid one."""

    def __init__(self, view: FleetView, name: str, request: CheckGroups | ReadNeeds) -> None:
        self._view, self._host, self._request = view, view.host, request
        self._group, self._draft = ServiceGroup.parse(name), request.drafts[name]
        # The document is only parsed and never stored, so its version does not matter.
        document = parse_document(self._group, 1, self._draft.config.encode())
        self._config = document.parse_table(self._group)
        refuse_non_finite(self._config, name)
        refuse_other_groups(self._config, name)
        self._spec = ServiceSpec.parse(self._draft.spec, thing=name) if self._draft.spec else None
        self._history = view.states.read_history(self._group)
        self._current = self._history[-1]  # The release, spec and configuration that it has now.
        self._current_config = read_table(self._current.config)
        self._serving = [item.sys.member_id for item in self._host.census.serving_members(name)]
        self._packages: dict[Ident, Metadata] = {}
        self._downloaded: set[Ident] = set()

    async def run(self) -> GroupVerdict:
        view, draft, name = self._view, self._draft, str(self._group)
        running = await self._find_running_settings()
        verdict = await self._choose_release(running)
        record = view.read_record(name)
        scope = draft.scope or record.scope
        wanted = WantedGroup(
            name=name,
            spec=draft.spec or None,
            config=verdict.config,
            scope=scope,
            has_variables=draft.has_variables,
        )
        edit = compare_edit(view, wanted)
        # A group that was rolled back from these very settings is held until the operator retries.
        is_held = edit.standing is Standing.UNDONE and not edit.is_edited
        keeps_release = verdict.release in (None, str(self._current.release))
        is_only_config = keeps_release and is_same_spec(self._current.spec, wanted.spec)
        # Effects, such as a reload, are predicted with the running release and spec.
        is_predictable = draft.scope is not None and edit.differs and is_only_config and not is_held
        # A prediction reads secrets, whose values its errors and effects could give away.
        has_effects = is_predictable and self._request.is_privileged
        return replace(
            verdict,
            edit=edit,
            effects=await self._predict_effects(verdict.config) if has_effects else [],
        )

    # --- Choosing a release

    async def find_likely_release(self) -> ReleaseSettings | None:
        """Return the release that a spec will get, whatever its configuration, if readable."""
        spec = self._spec
        assert spec is not None
        running = None if spec.ident.is_full else await self._find_running_settings()
        if running is not None:
            metadata = running.metadata
            binds = {*metadata.binds, *metadata.binds_optional}
            if metadata.ident.satisfies(spec.ident) and select_binds(spec, binds) == spec:
                return running
        with suppress(SteadError):
            return ReleaseSettings(await self._read_package(spec.ident))
        return None

    async def _find_running_settings(self) -> ReleaseSettings | None:
        """Return the defaults and the schema of the running release, if there is a readable one."""
        members = self._host.census.reachable_members(self._group)
        release = self._current.release or (members[0].pkg if members else None)
        if release is not None:
            with suppress(SteadError):
                return ReleaseSettings(await self._read_package(release))
        return None

    async def _choose_release(self, running: ReleaseSettings | None) -> GroupVerdict:
        """Return the verdict for the first release that accepts the draft, or raise an error."""
        if self._spec is None:  # The file only configures the group, which keeps its release.
            if running is None:
                reason = f"{self._group}: has no members, or their package cannot be read"
                return GroupVerdict(config=self._draft.config, unchecked_reason=reason)
            return self._validate(running, running)
        errors: list[InputError | UsageError] = []
        candidates = await self._list_candidates(self._spec, running)
        for ident in candidates:
            try:
                metadata = await self._read_package(ident)
            except SteadError as error:
                if errors:
                    continue  # Choosing it unvalidated would hide why a better one has failed.
                is_optional = ident not in (self._current.release, candidates[-1])
                if is_optional and isinstance(error, NotFoundError):
                    continue  # It does not exist, and a later candidate can replace it.
                verdict = GroupVerdict(config=self._draft.config, unchecked_reason=str(error))
                return replace(verdict, release=self._name_release(ident, ident))
            try:
                verdict = self._validate(ReleaseSettings(metadata), running)
            except (InputError, UsageError) as error:
                errors.append(error)
            else:
                return replace(verdict, release=self._name_release(ident, metadata.ident))
        raise errors[0]

    def _name_release(self, candidate: Ident, release: Ident) -> str | None:
        """Return the release for the verdict, or None to let each host take the newest.

        `candidate` is what was asked for, such as `acme/web`, and `release` is what it resolved to.
        Only a bundled package or a new group can get None.
        """
        if is_bundled(candidate) and not candidate.is_full:
            return None  # No depot has it, and each host has its own release.
        spec = self._spec
        # In a locked ring, the operator signs for one named release, unless the group follows its
        # channel without approvals.
        is_delegated = spec is not None and follows_channel(spec) and not spec.policy.approve
        if self._host.records.is_locked and not is_delegated:
            return str(release)
        is_new = self._current.spec is None and not self._view.list_members(self._group)
        if not is_new or candidate.is_full:
            return str(release)
        # A host prefers a release that it has installed, so hosts that have used the package before
        # would not take the newest by themselves.
        was_used = (
            self._host.installed_packages.find(candidate) is not None
            or self._host.rollouts.get_rollout(self._group) is not None
        )
        return str(release) if was_used and candidate in self._downloaded else None

    async def _list_candidates(
        self, spec: ServiceSpec, running: ReleaseSettings | None
    ) -> list[Ident]:
        """Return the releases to try, best first."""
        config = running.convert(self._config) if running is not None else self._config
        wanted = GroupState(release=None, spec=self._draft.spec, config=dumps(config))
        # If the channel's newest release cannot run without this edit, both must roll out together.
        needs_edit = False
        if running and follows_channel(spec) and not self._current.has_settings_of(wanted):
            with suppress(SteadError):
                newest = ReleaseSettings(await self._read_package(spec.ident))
                needs_edit = newest.needs_edit(running, self._current_config, self._config)
                needs_edit = needs_edit or self._lacks_binds(newest.metadata)
        return list_candidates(wanted, self._history, does_newest_need_edit=needs_edit)

    def _lacks_binds(self, metadata: Metadata) -> bool:
        """Return whether a release needs a bind that the group's present spec does not have."""
        if self._current.spec is None:
            return False
        present = ServiceSpec.parse(self._current.spec, thing=str(self._group)).binds
        return not {bind.name for bind in present}.issuperset(metadata.binds)

    async def _read_package(self, ident: Ident) -> Metadata:
        if ident not in self._packages:
            self._packages[ident] = await self._fetch_package(ident)
        return self._packages[ident]

    async def _fetch_package(self, ident: Ident) -> Metadata:
        """Return a package's metadata, from the depot unless the installed one is sure to match."""
        installed = self._host.installed_packages.find(ident)
        if installed is not None and (ident.is_full or is_bundled(ident)):
            return installed.metadata
        try:
            metadata = await self._download_package(ident)
        except SteadError:
            if installed is None:
                raise
            return installed.metadata
        self._downloaded.add(ident)
        return metadata

    async def _download_package(self, ident: Ident) -> Metadata:
        spec = self._spec or ServiceSpec(ident=ident)
        with open_trial_depots(self._host, self._request) as (depots, keys, scratch):
            url = spec.url or self._request.depot_url or None
            return await depots.fetch_metadata(url, ident, spec.channel, keys, scratch)

    # --- Validating against a release

    def _validate(self, release: ReleaseSettings, running: ReleaseSettings | None) -> GroupVerdict:
        """Check the draft's binds and configuration against a release, or raise an error."""
        config = release.convert(self._config)
        problems = release.list_problems(config)
        if self._serving:
            # A required key that is already missing must come from each host's own settings.
            known = (running or release).list_problems(self._current_config)
            problems = [item for item in problems if not (item.is_missing and item in known)]
        verdict = release.judge(str(self._group), self._draft, config, problems)
        if self._spec is not None:
            admission.check_balancers(self._spec, release.metadata.exports)
            refuse_misread_values(
                release.metadata,
                *layered([(PACKAGE_LAYER, release.defaults), ("file", config)]),
                group=str(self._group),
                service_dir=self._host.root.service(self._spec.name),
            )
        keeps_ports = verdict.ports == (running or release).list_ports(self._current_config)
        return replace(verdict, listening_members=self._serving if keeps_ports else [])

    async def _predict_effects(self, config: str) -> list[str]:
        """Render a configuration for this host's member of the group, if it has one."""
        host, group = self._host, self._group
        stored = {f"{group}/{name}" for name in sealed.list_secret_names(host.records, str(group))}
        used = references(read_table(config)).values()
        if any(secret.source == RING and secret.name not in stored for secret in used):
            return []  # The command has yet to store the value.
        document = ConfigDocument(host.group_configs.current_version(group) + 1, config)
        await config_store.read_secrets(host, group, document)
        return [
            config_store.predict_effect(host, service, document, Disclosure.UNMARKED)
            .to_row()
            .effect
            for service in config_store.list_local_services(host, group)
            if service.serving
        ]
