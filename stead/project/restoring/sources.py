"""Read the locations that may have a project's backups, and bring them to the data host."""

from __future__ import annotations

import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from stead.hosts.operations import Unpack
from stead.hosts.plan_files import stream_archive
from stead.hosts.protocol import CHUNK_SIZE
from stead.project.agent_protocol.operations import PackRepository, ReadSource, RepositoryAccess
from stead.project.hosts import Host, Hosts
from stead.project.restoring.reverted_hosts import has_reverted_data
from steadlib.cli.console import warn
from steadlib.errors import NotFoundError, SteadError, UnavailableError
from steadlib.files import walk
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.backups.restore_choice import Source
from supervisor.model.backups.backup_location import DEFAULT_LOCATION, BackupPlace
from supervisor.model.storage.project_paths import PROJECTS_DIR


class Location(Struct, frozen=True):
    """A place that a host reads. If it `is_expected` to have backups, their absence is reported."""

    host: Host
    place: str
    has_backups: bool = True
    is_expected: bool = False
    local_copy: Path | None = None

    @property
    def is_remote(self) -> bool:
        return BackupPlace.parse(self.place).kind != "folder"

    @property
    def name(self) -> str:
        if self.local_copy is not None:
            return str(self.local_copy)
        return self.place if self.is_remote else f"{self.place} on {self.host.label}"


def find_data_holder(hosts: Hosts) -> Host | None:
    """Return the host that has the project's data now, if it is reachable."""
    if has_reverted_data(hosts):
        return None
    record = hosts.project_record
    if host_id := record.data_host or record.backup_host:
        return next((host for host in hosts.connected if host.id == host_id), None)
    job = f"{hosts.project.service}-backup"
    return next((host for host in hosts.connected if job in host.services), None)


def list_locations(origin: Hosts, target: Host) -> list[Location]:
    """Return the locations of a project. The target's come last, so that its log is the longest."""
    place = origin.project.backup_location or DEFAULT_LOCATION
    is_remote = BackupPlace.parse(place).kind != "folder"
    holder = find_data_holder(origin)
    locations = [Location(host, DEFAULT_LOCATION) for host in origin.connected]
    if not is_remote:
        locations.append(Location(origin.data_host, place))
    if holder is not None:
        locations.append(Location(holder, place, is_expected=True))
    if is_remote:
        locations.append(Location(target, place, is_expected=True))
    by_name = {location.name: location for location in locations}
    return sorted(by_name.values(), key=lambda location: location.host.id == target.id)


class Sources:
    """The sources of the environment `origin`, for a restore onto the data host of `hosts`.

    `errors` has the reason for each source that cannot be read, by its name.
    """

    def __init__(self, hosts: Hosts, origin: Hosts, keys: Sequence[str]) -> None:
        self.available: list[Source] = []
        self.errors: dict[str, SteadError] = {}
        self._origin, self._target, self._keys = origin, hosts.data_host, keys
        self._service = origin.project.service
        self._upload_dir = f"{PROJECTS_DIR}/{hosts.project.service}/uploaded"
        self._own_service = hosts.project.service
        self._locations: dict[str, Location] = {}
        # These are keyed by the name of the source and the suffix of the repository.
        self._found_keys: dict[tuple[str, str], str] = {}
        self._transferred: dict[tuple[str, str], str] = {}

    def read(self, local_copy: Path | None = None, *, skips_remote: bool = False) -> None:
        locations = list_locations(self._origin, self._target)
        locations = [item for item in locations if not (skips_remote and item.is_remote)]
        if local_copy is not None:
            names = [name for name, entry in walk(local_copy) if entry.is_file()]
            self._target.say("uploading the local copy of the backups")
            request = Unpack(f"{self._upload_dir}/copy/{self._service}")
            self._target.call(request, source=stream_archive(local_copy, names))
            place = f"{self._upload_dir}/copy"
            locations.insert(
                0, Location(self._target, place, is_expected=True, local_copy=local_copy)
            )
        holder = find_data_holder(self._origin)
        for location in locations:
            if location.is_remote and holder not in (None, self._target):
                # Reading the log makes the old data host upload its last commits.
                self._read_source(Location(holder, location.place, has_backups=False))
            self._locations[location.name] = location
            self.available.append(self._read_source(location))

    def _read_source(self, location: Location) -> Source:
        host = location.host
        source = Source(
            name=location.name,
            needs_transfer=host.id != self._target.id,
            is_remote=location.is_remote,
            is_named=location.local_copy is not None,
            is_maintained=location.is_expected or host.id == self._origin.project_record.copy_host,
        )
        for suffix in ("", LOG_SUFFIX) if location.has_backups else (LOG_SUFFIX,):
            request = ReadSource(
                service=self._own_service if host is self._target else self._service,
                origin=self._service,
                place=location.place,
                keys=self._keys,
                is_log=bool(suffix),
            )
            try:
                contents = host.call(request, told=host.say)
            except SteadError as error:
                if not isinstance(error, NotFoundError) or (location.is_expected and not suffix):
                    self.errors.setdefault(location.name, error)
                if location.is_remote and isinstance(error, UnavailableError):
                    break  # The second repository would take as long to time out.
                continue
            if contents.problem:
                problem = UnavailableError("the newest part of PostgreSQL's log", contents.problem)
                self.errors.setdefault(location.name, problem)
            self._found_keys[source.name, suffix] = contents.key
            snapshots = source.snapshots or contents.snapshots
            source = replace(source, snapshots=snapshots, log=contents.log)
        return source

    def warn_about_errors(self) -> None:
        for name, error in self.errors.items():
            warn(f"{name} cannot be read completely: {error}")

    def fetch(self, source: Source, *, is_log: bool = False) -> RepositoryAccess:
        """Make a repository readable on the data host. Staging deletes the transferred files."""
        location, suffix = self._locations[source.name], LOG_SUFFIX if is_log else ""
        repository = source.name, suffix
        if source.needs_transfer and repository not in self._transferred:
            place, name = f"{self._upload_dir}/{len(self._transferred)}", self._service + suffix
            contents = "PostgreSQL's log" if is_log else "the backups"
            self._target.say(f"copying {contents} from {location.host.label}")
            with tempfile.TemporaryFile() as archive:
                path = f"{BackupPlace.parse(location.place).path}/{name}"
                location.host.call(PackRepository(self._service, path), sink=archive.write)
                archive.seek(0)
                chunks = iter(partial(archive.read, CHUNK_SIZE), b"")
                self._target.call(Unpack(f"{place}/{name}"), source=chunks)
            self._transferred[repository] = place
        place = self._transferred.get(repository, location.place)
        return RepositoryAccess(self._service, place, self._found_keys[repository])
