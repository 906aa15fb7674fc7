"""The requests with which `stead up` converts a project that Stead 0.5.0 has deployed."""

from msgspec import Struct

from supervisor.base.control.messages import OperatorRole, Request
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.core.project_record import Record
from supervisor.model.backups.tasks import Location


class RecordedProject(Struct, kw_only=True):
    """What one host has of a project without a declaration."""

    record: Record
    entries: tuple[Entry, ...]  # Its history, oldest first.
    specs: dict[str, str]  # The loaded spec of the application and of each server, by service.
    releases: dict[str, str] = {}  # The release of each of those that has one.
    has_open_rollout: bool = False
    newer_generation: int = 0  # That of data which was restored elsewhere, if its backups tell.
    keys: dict[str, str]  # The text of each deployer's public key, by name.
    has_generated_url: bool  # Whether DATABASE_URL has the password that this host has generated.


class ReadRecordedProject(Request[RecordedProject | None], tag="project recorded"):
    """Return a project, or None if this host has no record of it or it is already converted."""

    required_role = OperatorRole.ADMINISTER
    service: str


class GetRecordedLocation(Request[Location | None], tag="project recorded location"):
    """Return the location of a project's earlier backups. This needs the control socket."""

    service: str
