"""Import Habitat's state if its supervisor ran the services more recently than Stead.

A *spec* is the file that says which package to run, and a *record* is the file in which Stead keeps
a service's runtime state.
- To tell which ran last, the modification time of Habitat's `data/MEMBER_ID.rst` is compared with
  the one saved by the last import (MARKER_FILE). If there is no marker, it is compared with the
  modification times of Stead's service records.
- Each service continues with the release that Habitat last ran, because that release wrote its
  data. Stead's own record of releases is discarded.
- Habitat writes the URL of its public depot into every spec. That URL is dropped if this supervisor
  has its own depot.
- Configurations and files from Habitat's ring are applied to Stead's ring before services first
  start. A group that already has its own keeps them, unless Habitat's copies have changed since an
  earlier import.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from msgspec import Struct
from msgspec.structs import replace

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.toml import dumps, loads
from steadlib.errors import InputError, SteadError
from steadlib.files import read_optional, translate_os_errors, write_atomic
from steadlib.limits import MIB, TOML_MAX
from supervisor.base import clock
from supervisor.features.habitat.ring_file import HabitatDocument, HabitatRing, parse_ring_file
from supervisor.model.groups import config, files
from supervisor.model.groups.files import RingFile
from supervisor.model.lifecycle.last_good import NO_GOOD_STATES
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.spec.spec import PUBLIC_DEPOT, ServiceGroup, ServiceSpec, Strategy
from supervisor.model.storage.record import (
    read_record,
    recorded_services,
    remove_record,
    write_record,
)

if TYPE_CHECKING:
    from supervisor.api.host import Host

# The size limit for Habitat's ring file, equal to the total for Stead's documents.
HABITAT_RING_MAX: Final = 64 * MIB
MARKER_FILE: Final = "habitat.toml"  # The marker file, stored next to the `data` directory.


class HabitatState(Struct, frozen=True, kw_only=True):
    """The state that Habitat's supervisor left behind, and the progress of its import.

    `imported_versions` maps `group` or `group/file` to the document version that has been imported.
    `has_adopted_services` is true once the services' releases have been selected.
    """

    ring: HabitatRing
    marker_path: Path
    mtime: str  # The modification time of Habitat's file, which identifies its state.
    imported_versions: Mapping[str, int]
    has_adopted_services: bool
    read_error: str = ""  # The error if the ring file could not be read.

    def write_marker(self, **fields: Any) -> None:
        """Save the progress of the import.

        The file's keys are "taken" (the imported versions), and "carried_on" and "finished". The
        last two hold the `mtime` for which the services were adopted and the import was completed.
        """
        write_atomic(
            self.marker_path,
            dumps(
                {"carried_on": self.mtime, "taken": dict(self.imported_versions), **fields}
            ).encode(),
        )


def begin_import(host: Host) -> Callable[[], Awaitable[None]] | None:
    """Select the releases that Habitat last ran, before any service is started.

    Return a callback that completes the import once the ring's state is known, or None if there is
    nothing to do.
    """
    try:
        state = load_state(host.settings.root.sup, host.settings.records_dir)
        if state is None:
            return None
        if state.read_error:
            host.journal.write(
                "supervisor",
                "habitat",
                f"cannot read the configurations and files in Habitat's ring: {state.read_error}",
                level="warning",
            )
        if not state.has_adopted_services:
            adopt_services(state, host)
    except (SteadError, OSError) as error:
        host.journal.write(
            "supervisor",
            "habitat",
            f"cannot import the state of Habitat's supervisor: {error}",
            level="warning",
        )
        return None
    return partial(finish_import, state, host)


async def finish_import(state: HabitatState, host: Host) -> None:
    """Perform the import steps that need the ring.

    Errors are only logged, because they must not prevent the supervisor from starting.
    """
    try:
        await reset_rollouts(state, host)
        await import_documents(state, host)
    except Exception as error:  # noqa: BLE001  The next start retries the import.
        host.journal.write(
            "supervisor",
            "habitat",
            f"cannot import the configurations and files in Habitat's ring: {error!r}",
            level="warning",
        )


def load_state(sup_dir: Path, records_dir: Path) -> HabitatState | None:
    """Load Habitat's state, or return None if Habitat has not run since Stead last did."""
    with translate_os_errors(sup_dir):
        file = max(
            (sup_dir / "data").glob("*.rst"), key=lambda path: path.stat().st_mtime_ns, default=None
        )
        if file is None:
            return None
        mtime_ns = file.stat().st_mtime_ns
        is_older_than_records = any(
            path.stat().st_mtime_ns > mtime_ns for path in records_dir.glob("*.toml")
        )
    marker = read_marker(sup_dir / MARKER_FILE)
    if marker.get("finished") == str(mtime_ns) or (is_older_than_records and not marker):
        return None
    ring = HabitatRing()
    read_error = ""
    try:
        ring = parse_ring_file(
            read_optional(file, limit=HABITAT_RING_MAX) or b"", file.stem, thing=str(file)
        )
    except InputError as error:
        read_error = str(error)
    imported = {
        key: version
        for key, version in dict(marker.get("taken", {})).items()
        if isinstance(version, int)
    }
    return HabitatState(
        ring=ring,
        marker_path=sup_dir / MARKER_FILE,
        mtime=str(mtime_ns),
        imported_versions=imported,
        has_adopted_services=marker.get("carried_on") == str(mtime_ns),
        read_error=read_error,
    )


def read_marker(file: Path) -> dict[str, Any]:
    """Read the marker file, returning an empty dict if it is missing or corrupt."""
    with suppress(InputError):
        return loads(read_optional(file, limit=TOML_MAX) or b"", thing=str(file))
    return {}


def adopt_services(state: HabitatState, host: Host) -> None:
    """Adopt each service as Habitat last ran it, and forget those that Habitat unloaded.

    An error in one service does not affect the others.
    """
    records_dir = host.settings.records_dir
    scan = host.specs.read_changes()
    unloaded = set(recorded_services(records_dir)) - scan.specs.keys() - scan.errors.keys()
    for name in [*sorted(unloaded), *scan.specs]:
        try:
            if name in unloaded:
                remove_record(records_dir, name)
            else:
                adopt_service(state, host, scan.specs[name])
        except (SteadError, OSError) as error:
            host.journal.write(
                "service",
                name,
                f"cannot import the service's state from Habitat: {error}",
                level="warning",
            )
    state.write_marker()


def adopt_service(state: HabitatState, host: Host, spec: ServiceSpec) -> None:
    name = spec.name
    records_dir = host.settings.records_dir
    if spec.instance or spec.is_job:
        return  # Habitat has neither named instances nor jobs.
    record = read_record(records_dir, name)
    release = find_last_release(spec, state.ring, host.installed_packages)
    choice = None
    if release is not None and spec.strategy is not Strategy.ROLLING:
        choice = ReleaseChoice(release=release)
    # Discard what Stead remembers about earlier and pending releases, since Habitat has run since.
    write_record(
        records_dir,
        name,
        dataclasses.replace(
            record, choice=choice, good=NO_GOOD_STATES, previous=None, coming=None, lost=""
        ),
    )
    old_release = record.choice.release if record.choice is not None else release
    if old_release != release:
        host.journal.write(
            "service",
            name,
            f"continuing with {release or 'the newest release'}, which Habitat ran after Stead "
            f"last ran {old_release}",
        )
    if spec.url == PUBLIC_DEPOT and (own_url := host.depots.configured_url):
        host.specs.write(dataclasses.replace(spec, url=None))
        host.journal.write(
            "service",
            name,
            f"updates now come from {own_url} instead of Habitat's public depot, which was the "
            "default in the spec",
        )


def find_last_release(spec: ServiceSpec, ring: HabitatRing, tree: InstalledTree) -> Ident | None:
    """Return the release that Habitat last ran for a service.

    Return None if it is unknown or no longer installed. The release is then chosen as for a new
    service.
    """
    ident_text = ring.releases.get(str(spec.service_group))
    if ident_text is None:
        return None
    with suppress(InputError):
        release = Ident.parse_full(ident_text)
        return release if release.satisfies(spec.ident) and tree.find(release) is not None else None
    return None


async def import_documents(state: HabitatState, host: Host) -> None:
    """Import the configurations and files of this host's groups from Habitat's ring.

    An invalid document is logged and does not prevent the others from being imported.
    """
    local_groups = {str(service.spec.service_group) for service in host.services.values()}
    imported = dict(state.imported_versions)
    for document in state.ring.documents:
        key = f"{document.group}/{document.name}" if document.name else document.group
        if document.group not in local_groups or document.version <= imported.get(key, -1):
            continue
        try:
            outcome = await adopt_document(document, host, was_imported=key in imported)
        except SteadError as error:
            outcome = f"was not imported: {error}"
        label = f"file {document.name}" if document.name else "configuration"
        host.journal.write(
            "config", document.group, f"{label} {document.version} from Habitat's ring {outcome}"
        )
        imported[key] = document.version
    state.write_marker(taken=imported, finished=state.mtime)


async def reset_rollouts(state: HabitatState, host: Host) -> None:
    """Reset the release of rolling-update groups whose only member is this host.

    Such a group has one release for all members, which becomes the release that Habitat last ran.
    """
    for service in list(host.services.values()):
        group = service.spec.service_group
        other_members = [
            member
            for member in host.census.members(group)
            if member.sys.member_id != host.sys.member_id
        ]
        release = find_last_release(service.spec, state.ring, host.installed_packages)
        if service.spec.strategy is Strategy.ROLLING and release is not None and not other_members:
            await host.rollout_driver.forget(group)
            service.records.save(choice=ReleaseChoice(release=release))


async def adopt_document(document: HabitatDocument, host: Host, *, was_imported: bool) -> str:
    """Import one document and return a description of the outcome."""
    group = ServiceGroup.parse(document.group)
    name = document.name
    version = (
        host.group_files.revision(group, name)
        if name
        else host.group_configs.current_version(group)
    )
    if document.encrypted:
        command = "file upload" if name else "config apply"
        return f"is encrypted; apply it again: stead {command} {group}"
    if version and not was_imported:
        return f"was not imported: the group already has version {version}"
    if name:
        file = RingFile(
            name=name, revision=version + 1, data=document.data, by="Habitat", at=clock.wall()
        )
        await host.ring.put(files.make_file_key(group, name), file.encode_body(), expect=version)
    else:
        parsed = config.parse_document(group, version + 1, document.data)
        reason = f"version {document.version} of Habitat's ring"
        await host.ring.put(
            config.make_config_key(group),
            replace(parsed, author="Habitat", applied_at=clock.wall(), reason=reason).encode_body(),
            expect=version,
        )
    return f"was imported as version {version + 1}"
