"""Read and write the directory of spec files, which holds the host's desired state.

A spec is the TOML file that tells the supervisor which package to run and with which settings.
- A spec is stored as `<name>.spec`, where the service's name defaults to its package's name. A file
  with any other name is reported and ignored.
- Only `remove` deletes a spec. If a file is unreadable, the service keeps its last desired state,
  so a half-written file does not unload it.
- A field may have a value that this version of Stead does not know (see spec/format.py). If the
  value was already in the service's previous spec, or that spec is unknown, it is assumed to come
  from a newer version and is preserved. Otherwise it is treated as a typo: the file is reported,
  and the last desired state is kept.
- `<name>.spec.failed` is an exact copy of a spec with which the service failed. The same text is
  not tried again, so a tool that keeps rewriting spec files does not take the service down each
  time. Any command that writes the spec removes this file.
- A host has at most SERVICES_MAX services, which is checked before a spec is written. If manually
  added files exceed the limit, services that have a record take priority, so an extra file never
  stops a running service.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from msgspec import Struct, field

from hart.toml import dumps, loads
from steadlib.errors import FormatError, InputError, LimitError, NotFoundError, SteadError
from steadlib.files import fsync_dir, make_dirs, translate_os_errors, write_atomic
from steadlib.limits import SERVICES_MAX, SPEC_MAX
from steadlib.text import decode_text
from supervisor.model.spec import durations
from supervisor.model.spec.format import (
    read_spec,
    unknown_values,
    unknown_values_warning,
    unreadable_reason,
)
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.record import recorded_services

SUFFIX = ".spec"
FAILED_SUFFIX = ".spec.failed"
FileStamp = tuple[int, int, int]  # The inode number, modification time and size of a file.


class SeenSpec(Struct, frozen=True):
    """The specs and errors found in the directory, keyed by service name.

    A service that has an error but no spec keeps its last desired state. If it has both, only part
    of its file was not understood.
    """

    specs: dict[str, ServiceSpec] = field(default_factory=dict)
    errors: dict[str, str] = field(name="complaints", default_factory=dict)

    @property
    def ignored(self) -> set[str]:
        """The names of the services whose files are ignored entirely."""
        return self.errors.keys() - self.specs.keys()


def spec_file(specs_dir: Path, name: str) -> Path:
    """Return the path of a service's spec file."""
    return specs_dir / f"{name}{SUFFIX}"


class SpecDir:
    """The spec directory, `<root>/sup/default/specs`.

    If no file has changed, `read_changes()` reads none and returns the same object as before.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        # The directory of service records (see record.py).
        self._records_dir = path.with_name("running")
        # Each file's stamp and its spec or error message, by service name.
        self._cache: dict[str, tuple[FileStamp | None, ServiceSpec | str]] = {}
        # The last result and the `get_file_stamp` of each of its files.
        self._last_scan: tuple[dict[str, FileStamp | None], SeenSpec] | None = None
        # The unknown fields of each service's last valid spec.
        self._unknown_fields: dict[str, Mapping[str, object]] = {}

    def accept_unknown_values(self, name: str, spec: ServiceSpec) -> None:
        """Register the spec that was previously in use, to accept its unknown values."""
        self._unknown_fields[name] = unknown_values(spec)
        self._cache.pop(name, None)
        self._last_scan = None

    def read_changes(self) -> SeenSpec:
        """Return all specs, rereading only the files that changed since the last call."""
        stamps = self._get_stamps()
        if self._last_scan is not None:
            last_stamps, last_scan = self._last_scan
            if stamps == last_stamps:
                return last_scan
        self._last_scan = None
        scan = self._read_changed(stamps)
        # Cache the result only if every file was read.
        if len(self._cache) == len(stamps) and None not in stamps.values():
            self._last_scan = stamps, scan
        return scan

    def _read_changed(self, stamps: Mapping[str, FileStamp | None]) -> SeenSpec:
        scan = SeenSpec()
        previous = self._cache
        self._cache = {}
        files = [self.path / name for name in sorted(stamps)]
        existing: set[str] = set()
        if len(files) > SERVICES_MAX:
            # Services that are already loaded take priority over new files.
            existing = set(recorded_services(self._records_dir))
            existing.update(
                name for name, (_, result) in previous.items() if isinstance(result, ServiceSpec)
            )
            files.sort(key=lambda file: file.stem not in existing)
        for index, file in enumerate(files):
            name = file.name.removesuffix(SUFFIX)
            if index >= SERVICES_MAX and name not in existing:
                scan.errors[name] = f"{file}: a host can have at most {SERVICES_MAX} services"
                continue
            stamp = stamps[file.name]
            cached_stamp, cached_result = previous.get(name, (None, None))
            is_unchanged = stamp is not None and stamp == cached_stamp
            result = cached_result if is_unchanged else self._try_read(file)
            if result is None:
                continue
            self._cache[name] = (stamp, result)
            if isinstance(result, ServiceSpec):
                scan.specs[name] = result
                if warning := unknown_values_warning(result):
                    scan.errors[name] = f"{file}: {warning}"
            else:
                scan.errors[name] = result
        for name in self._unknown_fields.keys() - self._cache.keys():
            del self._unknown_fields[name]
        return scan

    def _list_files(self) -> list[Path]:
        return [self.path / name for name in sorted(self._get_stamps())]

    def _get_stamps(self) -> dict[str, FileStamp | None]:
        """Return the `get_file_stamp` of each spec file, keyed by file name.

        This runs every second. It avoids Path objects, which would account for most of an idle
        supervisor's CPU time.
        """
        with translate_os_errors(self.path):
            try:
                fd = os.open(self.path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
            except FileNotFoundError:
                return {}
            try:
                names = os.listdir(fd)  # noqa: PTH208  pathlib cannot list a descriptor
                return {
                    name: get_file_stamp(name, fd)
                    for name in names
                    if name.endswith(SUFFIX) and not name.startswith(".")
                }
            finally:
                os.close(fd)

    def _try_read(self, file: Path) -> ServiceSpec | str | None:
        """Return a file's spec, an error message, or None if the file has been removed."""
        try:
            spec = self._read(file)
            has_failed = file.read_bytes() == self._read_failed_spec(spec.name)
        except InputError as error:
            return error.describe()
        except OSError as error:
            return f"{file}: {error.strerror}" if os.path.lexists(file) else None
        if not has_failed:
            return spec
        suggestion = f"change the settings, or retry with: stead svc load {spec.ident} --force"
        return f"{file}: the service previously failed with these settings; {suggestion}"

    def _read(self, file: Path) -> ServiceSpec:
        # O_NONBLOCK avoids hanging on a named pipe.
        fd = os.open(file, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        with os.fdopen(fd, "rb") as source:
            if not stat.S_ISREG(os.fstat(fd).st_mode):
                raise FormatError(str(file), "is not a regular file")
            raw = source.read(SPEC_MAX + 1)
        if len(raw) > SPEC_MAX:
            raise LimitError(str(file), f"is larger than {SPEC_MAX} bytes")
        name = file.name.removesuffix(SUFFIX)
        text = decode_text(raw, subject=str(file))
        spec = read_spec(text, subject=str(file))
        if spec.name != name:
            mismatch = (
                f"the service name {spec.name}" if spec.instance else f"the package {spec.ident}"
            )
            raise FormatError(
                str(file),
                f"the file name does not match {mismatch}",
                next=f"rename the file to {spec.name}{SUFFIX}",
            )
        unknown = unknown_values(spec)
        accepted_unknown = self._unknown_fields.get(name, unknown)
        if not unknown.items() <= accepted_unknown.items():
            # The strict parser raises the error for the unknown value.
            ServiceSpec.parse(text, thing=str(file))
        self._unknown_fields[name] = unknown
        return spec

    def _read_failed_spec(self, name: str) -> bytes | None:
        try:
            return (self.path / f"{name}{FAILED_SUFFIX}").read_bytes()
        except FileNotFoundError:
            return None

    def get(self, name: str) -> ServiceSpec | None:
        """Return the spec on disk or None. Raise FormatError if it is unreadable."""
        file = spec_file(self.path, name)
        with translate_os_errors(file):
            try:
                return self._read(file)
            except FileNotFoundError:
                return None
            except InputError as error:
                raise FormatError(
                    error.thing,
                    error.cause,
                    next=error.next
                    or f"fix the file, or unload the service: stead svc unload {name}",
                ) from None

    def require(self, name: str) -> ServiceSpec:
        spec = self.get(name)
        if spec is None:
            instances = sorted(
                loaded.name
                for loaded in self.read_changes().specs.values()
                if loaded.ident.name == name
            )
            hint = f"; services that run this package: {', '.join(instances)}" if instances else ""
            raise NotFoundError(
                f"service {name}",
                f"is not loaded{hint}",
                next="list the loaded services: stead svc status",
            )
        return spec

    def check_capacity(self, names: Iterable[str]) -> None:
        """Raise LimitError unless the host has room for these new or existing services."""
        existing = {file.stem for file in self._list_files()}
        added = set(names) - existing
        if added and len(existing) + len(added) > SERVICES_MAX:
            raise LimitError(
                f"service {min(added)}",
                f"a host can have at most {SERVICES_MAX} services, and this host has "
                f"{len(existing)}",
                next="unload another service: stead svc unload NAME",
            )

    def write(self, spec: ServiceSpec) -> None:
        """Write a spec file.

        Raise FormatError if the service should run but this version cannot start it. Raise
        LimitError if the spec is too large, or the host would have too many services.
        """
        self.check_capacity([spec.name])
        file = spec_file(self.path, spec.name)
        spec = self._drop_overridden_unknowns(spec)
        if spec.should_run and (reason := unreadable_reason(spec)):
            raise FormatError(
                str(file),
                reason,
                next=f"fix the file, or unload the service: stead svc unload {spec.name}",
            )
        if len(data := _serialize_spec(spec)) > SPEC_MAX:
            raise LimitError(
                f"the settings of {spec.name}",
                f"take {len(data)} bytes, and the limit is {SPEC_MAX}",
                next="shorten the longest value",
            )
        make_dirs(self.path)
        with translate_os_errors(file):
            (self.path / f"{spec.name}{FAILED_SUFFIX}").unlink(missing_ok=True)
        write_atomic(file, data)

    def convert_durations(self) -> None:
        """Rewrite the durations in valid spec files so that Habitat can read them.

        Users and older versions of Stead write them in a format that Habitat's supervisor rejects.
        """
        for file in self._list_files():
            with suppress(SteadError, OSError):  # The next supervisor start tries again.
                if isinstance(self._try_read(file), ServiceSpec):
                    table = loads(file.read_bytes(), thing=str(file))
                    if (converted := durations.encode_durations(table)) != table:
                        write_atomic(file, dumps(converted).encode())

    def restore_last_good(self, good: ServiceSpec) -> None:
        """Restore a service's last good spec, and save the failed one as `.spec.failed`."""
        file = spec_file(self.path, good.name)
        with translate_os_errors(file):
            failed = file.read_bytes()
        write_atomic(self.path / f"{good.name}{FAILED_SUFFIX}", failed)
        write_atomic(file, _serialize_spec(good))

    def _drop_overridden_unknowns(self, spec: ServiceSpec) -> ServiceSpec:
        """Drop the preserved unknown values of fields that have since been changed.

        An unknown desired state is always dropped, because the caller has just set it.
        """
        unknown = unknown_values(spec)
        if not unknown:
            return spec
        before = self.get(spec.name)
        new_fields = _get_known_fields(spec)
        old_fields = _get_known_fields(before) if before is not None else {}
        changed = {
            key
            for key in unknown
            if key == "desired_state" or new_fields.get(key) != old_fields.get(key)
        }
        return replace(
            spec, other={key: value for key, value in spec.other.items() if key not in changed}
        )

    def remove(self, name: str) -> None:
        with translate_os_errors(self.path):
            (self.path / f"{name}{FAILED_SUFFIX}").unlink(missing_ok=True)
            spec_file(self.path, name).unlink(missing_ok=True)
            fsync_dir(self.path)


def _get_known_fields(spec: ServiceSpec) -> Mapping[str, object]:
    """Return the fields of the spec's file, without the preserved unknown ones."""
    return loads(replace(spec, other={}).render(), thing="spec")


def _serialize_spec(spec: ServiceSpec) -> bytes:
    return dumps(durations.encode_durations(loads(spec.render(), thing="spec"))).encode()


def get_file_stamp(path: str, dir_fd: int | None = None) -> FileStamp | None:
    """Return a value that changes when a file is modified or replaced.

    Return None if `stat` fails, in which case a spec file is read every time.
    """
    try:
        status = os.stat(path, dir_fd=dir_fd)
    except OSError:
        return None
    return status.st_ino, status.st_mtime_ns, status.st_size
