"""The current code can read the project files that earlier releases of Stead have written.

Each archive contains a deployed project, `greeter`: its stead.toml, the state of its host and of
the developer's laptop, and its backups.
"""

from __future__ import annotations

import json
import shutil
import sqlite3
from contextlib import closing
from datetime import datetime
from pathlib import Path

import msgspec
import pytest

from stead.files.project_file import parse
from stead.hosts.local_backup_keys import read_local_keys
from steadlib.messages import to_plain
from supervisor.backups.database_backups.sqlite import restore_copies
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_archive.spool import Spool
from supervisor.backups.log_catalog import choose_recovery
from supervisor.backups.restic import Repository
from supervisor.backups.staging import read_manifest
from supervisor.features.metrics.core.series import METRICS
from supervisor.features.metrics.core.spans import HOUR
from supervisor.features.metrics.store import read_cells
from supervisor.fleet.core.project_record import Record
from supervisor.model.backups.backup_state import BackupState
from supervisor.model.backups.log_state import LogState
from tests.support.projects.archived_server import Server, create_work_dir, find_programs
from tests.support.released.recordings import RECORDINGS
from tests.support.released.releases import RECORDINGS_DIR
from tests.support.released.stored import extract, matches

with_log_archive = pytest.mark.parametrize(
    "release", [name for name in RECORDINGS if RECORDINGS[name].before_last_order_s], indirect=True
)


@pytest.fixture(scope="module", params=RECORDINGS)
def release(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def data_dir(release: str, tmp_path_factory: pytest.TempPathFactory) -> Path:
    directory = tmp_path_factory.mktemp("stored")
    extract(RECORDINGS_DIR / f"stored-{release}.tar.xz", directory)
    return directory


def open_repository(data_dir: Path, name: str, work_dir: Path) -> Repository:
    restic = shutil.which("restic")
    if restic is None:
        pytest.skip("restic is not installed")
    return Repository(
        program=Path(restic),
        address=str(data_dir / "backups" / name),
        password=(data_dir / "root/projects/greeter/backup.key").read_text(),
        project_dir=work_dir,
    )


def test_the_project_file_keeps_its_meaning(release: str, data_dir: Path) -> None:
    text = (data_dir / "project/stead.toml").read_text()
    production, staging = parse(text, "production"), parse(text, "staging")
    assert [str(login) for login in production.hosts] == ["deploy@web1.test"]
    assert (production.service, list(production.domains)) == ("greeter", ["greeter.test"])
    assert (production.certificate_authority, production.trusted_ca_file) == (
        RECORDINGS[release].certificate_authority,
        "authority.pem",
    )
    assert [str(login) for login in staging.hosts] == ["deploy@staging.test:2222"]
    assert (staging.service, staging.database, staging.backup_schedule) == (
        "greeter-staging",
        "postgresql",
        "30 4 * * *",
    )


def test_no_value_of_the_project_record_is_lost(data_dir: Path) -> None:
    written = json.loads((data_dir / "root/projects/greeter/record.json").read_text())
    assert matches(json.loads(json.dumps(to_plain(Record.from_wire(written)))), written)


def test_no_value_of_the_backup_state_is_lost(data_dir: Path) -> None:
    written = json.loads((data_dir / "root/projects/greeter/backup.json").read_text())
    assert matches(to_plain(BackupState.from_wire(written)), written)


def test_the_laptop_finds_its_backup_key(data_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(data_dir / "laptop"))
    assert read_local_keys("greeter") == [
        (data_dir / "root/projects/greeter/backup.key").read_text()
    ]


def test_metrics_have_the_values_that_the_release_showed(release: str, data_dir: Path) -> None:
    """`stead metrics` shows only the last week, so the test reads the file for a fixed time."""
    # A step is the index of a time interval, and a cell holds that interval's measurements.
    step = HOUR.step_at(datetime.fromisoformat(RECORDINGS[release].metrics_at).timestamp())
    (cell,) = read_cells(
        data_dir / "root/sup/default/figures.bin", HOUR, range(step, step + 1), "greeter.default"
    )
    expected = RECORDINGS[release].metrics
    assert {name: METRICS[name].compute_value(cell) for name in expected} == expected


@pytest.mark.slow
def test_the_backups_can_be_read(release: str, data_dir: Path, tmp_path: Path) -> None:
    """Loading the PostgreSQL dump needs a host: see tests/e2e/projects/test_upgrade.py."""
    repository = open_repository(data_dir, "greeter", tmp_path)
    backup_ids = [backup.id for backup in repository.list_snapshots() if backup.is_complete]
    assert backup_ids == RECORDINGS[release].backup_ids

    root = repository.download(backup_ids[-1], Path("/hab"), tmp_path, DiskGuard(tmp_path))
    copies = root / "projects/greeter/copies"
    settings = read_manifest(copies, backup_ids[-1])
    assert settings.config["env"]["MOOD"] == "cheerful"
    assert "hunter2" in settings.secrets.values()

    data = root / Path(settings.folders["greeter"]).relative_to("/hab")
    assert (data / "uploads/a.png").read_text() == "second picture\n"
    assert restore_copies(copies / "sqlite", data, settings.sqlite) == []
    with closing(sqlite3.connect(data / "uploads/notes.db")) as notes:
        assert notes.execute("SELECT * FROM notes").fetchall() == [("kept in SQLite",)]


@with_log_archive
def test_no_value_of_the_archivers_state_is_lost(data_dir: Path) -> None:
    project = data_dir / "root/projects/greeter"
    written = json.loads((project / "log.json").read_text())
    assert matches(to_plain(msgspec.convert(written, LogState)), written)
    chain = json.loads(msgspec.json.encode(Spool(project / "spool").read_chain()))
    assert matches(chain, json.loads((project / "spool/chain.json").read_text()))


@pytest.mark.slow
@with_log_archive
def test_a_backup_without_a_dump_can_be_read(data_dir: Path, tmp_path: Path) -> None:
    repository = open_repository(data_dir, "greeter", tmp_path)
    (backup,) = (backup for backup in repository.list_snapshots() if backup.needs_log)
    root = repository.download(backup.id, Path("/hab"), tmp_path, DiskGuard(tmp_path))
    settings = read_manifest(root / "projects/greeter/copies", backup.id)
    assert (settings.format, settings.config["env"]["MOOD"]) == (3, "cheerful")
    assert (root / "svc/greeter/data/uploads/a.png").read_text() == "second picture\n"


@pytest.mark.slow
@pytest.mark.skipif(not find_programs(), reason="PostgreSQL or restic is not installed")
@with_log_archive
def test_the_log_archive_restores_a_moment_and_its_end(
    release: str, data_dir: Path, tmp_path: Path
) -> None:
    archive = LogRepository(open_repository(data_dir, "greeter.log", tmp_path))
    entries = archive.list_entries()
    major = entries[0].release.split("/")[2].partition(".")[0]
    with create_work_dir() as directory, Server(directory, "fsync=off") as server:
        if not server.query("SHOW server_version")[0].startswith(f"{major}."):
            pytest.skip(f"PostgreSQL {major} is not on PATH")
        for moment, orders in (
            (RECORDINGS[release].before_last_order_s, ["tea", "milk"]),
            (None, ["tea", "milk", "sugar"]),
        ):
            assert server.restore(archive, choose_recovery(entries, moment)).differences == []
            assert server.query(r"\connect app", "SELECT item FROM orders ORDER BY id") == orders
