"""Recover a service whose spec or record is damaged, or explain why it cannot start.

The record is the file in which the supervisor stores the service's state, including the release
that it runs. Recovery never guesses. A release is not started merely because it is installed, since
it may be quarantined or only staged. An unreadable spec is never replaced with a default. A running
process is left alone, and the files on disk are assumed to be the ones it was started with.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final

from hart.ident import Ident
from steadlib.errors import InputError, SteadError
from supervisor.base.journal import history
from supervisor.model.lifecycle import release_choice
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.lifecycle.release_choice import ReleaseChoice
from supervisor.model.spec.format import read_spec, unreadable_reason
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.record import read_record
from supervisor.model.template_rendering.release import prepare_release
from supervisor.model.template_rendering.templates import compute_file_digests

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service

UNREADABLE_SPEC_MESSAGE: Final = (
    "the spec file cannot be read and has no backup: fix the file, or unload the service and load "
    "it again"
)


def read_recorded_spec(host: HostPort, name: str) -> ServiceSpec | None:
    """Return the spec that the previous supervisor used, or None if none is recorded."""
    record = read_record(host.settings.records_dir, name)
    try:
        return read_spec(record.spec, subject=f"record of {name}") if record.spec else None
    except InputError:
        return None


def build_placeholder_spec(host: HostPort, name: str) -> ServiceSpec:
    """Return a placeholder for an unreadable spec.

    The placeholder carries the service's name and triggers no action.
    """
    release = read_record(host.settings.records_dir, name).run.release
    family = release.family if release is not None else Ident("unknown", name)
    return ServiceSpec(ident=family, instance=name if name != family.name else None)


def explain_start_refusal(service: Service) -> str:
    """Return the reason why the service must not start, or an empty string if it may."""
    records, spec = service.records, service.spec
    # `lost` is a message that explains why the record is gone.
    if records.current.lost:
        advice = f"choose a release: stead svc load {spec.ident.family}/VERSION --force"
        return f"{records.current.lost}, so the release that the service ran is unknown; {advice}"
    return records.unknown_spec_reason or unreadable_reason(spec)


def recover_lost_release(service: Service, *, runs: bool = False) -> None:
    """Determine the release of a service whose record was lost.

    If the process is running (`runs`), its release is the one that was started most recently.
    """
    host, records = service.host, service.records
    if not records.current.lost or records.unknown_spec_reason:
        return
    # Search the journal for the last release that worked, or that the running process started with.
    states = {ServiceState.READY, ServiceState.RUNNING}
    if runs:
        states.add(ServiceState.STARTING)
    last_release = history.find_last_release(host.journal.lines(), service.name, states)
    release = release_choice.recover_release(
        [package.ident for package in host.installed_packages.list(service.spec.ident)],
        last_release,
    )
    if release is not None:
        host.journal.write(
            "service",
            service.name,
            f"the service record is lost; assuming that the service ran {release}",
            level="warning",
        )
        records.save(choice=ReleaseChoice(release=release))


def rebuild_process_record(service: Service) -> None:
    """Rebuild the record of a running process when only its release is known."""
    host, records = service.host, service.records
    choice = records.current.choice
    if records.current.run.release is not None or choice is None:
        return
    contents = {}
    with suppress(SteadError, OSError):
        prepared = prepare_release(host, service.spec, host.installed_packages.get(choice.release))
        for path in (*prepared.templates.templates, "run"):
            with suppress(FileNotFoundError):
                contents[path] = (prepared.service_dir / path).read_bytes()
    records.save(release=choice.release, applied=compute_file_digests(contents))
