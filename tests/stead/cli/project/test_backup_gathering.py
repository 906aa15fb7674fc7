"""A recovery finds the backups of Stead 0.5.0 on that version's copy host."""

from contextlib import ExitStack
from unittest.mock import MagicMock

import pytest

from stead.cli.project import backup_gathering
from stead.cli.project.backup_gathering import BackupGathering
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.data.source_messages import AdoptTransfer, ListSource, SourceContents
from supervisor.model.backups.backup_location import DEFAULT_LOCATION
from supervisor.model.backups.tasks import BackupRow, Catalog

LOCATION = "/mnt/backups"


def build_catalog(backup_id, log_end):
    row = BackupRow(
        id=backup_id, at=1, host="", generation=0, complete=True, test_passed=None, needs_log=False
    )
    return Catalog(backups=[row], log_ranges=[(1.0, log_end)])


@pytest.mark.parametrize(
    ("own", "is_brought"),
    [(None, True), (build_catalog("new", 5.0), True), (build_catalog("new", 9.0), False)],
)
def test_the_copy_in_the_default_location_is_brought_to_the_directory(monkeypatch, own, is_brought):
    catalogs, adopted = {DEFAULT_LOCATION: build_catalog("new", 9.0), LOCATION: own}, []

    def respond(_, request):
        if isinstance(request, ListSource):
            catalog = catalogs[request.source.place]
            return SourceContents(
                catalog=catalog or Catalog(), repository_id="id" if catalog else ""
            )
        if isinstance(request, AdoptTransfer):
            adopted.append((request.place, request.service))
        return None

    monkeypatch.setattr(backup_gathering.backup_keys, "list_available_keys", lambda _: ["key"])
    state, fleet = MagicMock(), MagicMock(backup_name="shop.project")
    state.fleet.declaration, fleet.backups.place = Declaration(), f"{LOCATION}/shop.project"
    state.name_members.return_value = ("web2",)
    with ExitStack() as cleanup:
        gathering = BackupGathering(MagicMock(send_to=respond), state, fleet, ["web2"], cleanup)
        gathering.bring_combined(["web2"])

    assert adopted == ([(LOCATION, "shop")] if is_brought else [])
