"""A restore to a moment has the files that were written between the last backup and that moment."""

import json
import os
import shutil
import stat
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from steadlib.errors import ConflictError
from supervisor.backups import data_directory, data_set, staging
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.later_files import ListedFile, Stores
from supervisor.backups.restic import Repository
from supervisor.backups.worker import extracting, restoring, sources
from supervisor.base import clock
from supervisor.model.backups.tasks import BackupSource, Extract, Location, Stage

RESTIC = shutil.which("restic")
needs_restic = pytest.mark.skipif(not RESTIC, reason="restic is not installed")
TICK_S = 0.05  # The kernel's clock for files is coarser than the wall clock.


class Service:
    """A data directory with real backups, which the worker's code restores."""

    def __init__(self, directory):
        self.live = directory / "live"
        self.data = data_set.DataSet(
            name="desk", directory=directory / "private", files_service="desk"
        )
        self.location = Location(place=str(directory / "backups"), key="key", access="{}")
        self.live.mkdir()
        (self.data.directory / "copies").mkdir(parents=True)
        self.data.access_file(data_set.KEY_FILE, "key")
        self.repository = self.data.open_repository(self.location.place)
        self.repository.run("init")

    def write(self, files):
        for name, text in files.items():
            (self.live / name).parent.mkdir(parents=True, exist_ok=True)
            (self.live / name).write_text(text)

    def back_up(self, private_dir=None):
        copies = (private_dir or self.data.directory) / "copies"
        copies.mkdir(parents=True, exist_ok=True)
        manifest = {
            "config": {},
            "secrets": {},
            "releases": {"application": "acme/desk"},
            "folders": {"desk": str(self.live)},
        }
        (copies / "settings.json").write_text(json.dumps(manifest))
        self.repository.save(
            "desk",
            [copies, self.live],
            writer="a@1",
            generation=0,
            exclude=(),
            guard=DiskGuard(copies),
        )

    def restore(self, **wish):
        point = restoring.stage(Stage(service="desk", location=self.location, **wish))
        return point, self.data.locate("desk").scratch / "restore/data"


@pytest.fixture
def service(tmp_path, monkeypatch):
    root = type(data_directory.ROOT)(tmp_path / "root")
    for module in (data_directory, extracting, sources):
        monkeypatch.setattr(module, "ROOT", root)
    for module in (data_set, sources):
        monkeypatch.setattr(module, "find_restic", lambda _: Path(RESTIC))
    monkeypatch.setattr(data_directory, "SCRATCH_ROOT", root.path / "scratch")
    monkeypatch.setattr(staging.databases, "find_package", Mock())
    monkeypatch.setattr(staging.databases, "find_account", lambda *_, **__: Mock(owner=None))
    monkeypatch.setattr(restoring.os, "sync", Mock())
    service = Service(tmp_path)
    monkeypatch.setattr(restoring, "open_data_set", lambda _: service.data)
    return service


def take_moment():
    time.sleep(TICK_S)
    moment = clock.wall()
    time.sleep(TICK_S)
    return moment


def read_files(directory):
    paths = (Path(parent, name) for parent, _, names in os.walk(directory) for name in names)
    return {str(path.relative_to(directory)): path.read_text() for path in paths}


@pytest.mark.long
@needs_restic
def test_the_files_reach_the_moment(service, tmp_path, monkeypatch):
    live, outside = service.live, tmp_path / "outside"
    outside.mkdir()
    names = ("unchanged", "edited", "edited later", "swapped later", "app.db", "pg/PG_VERSION")
    before = dict.fromkeys(names, "old")
    service.write(before)
    (live / "link").symlink_to(outside)
    service.back_up()

    (live / "link").unlink()
    odd_names = ("uploads/a [1]*, $HOME\n ", "uploads/" + os.fsdecode(b"latin\xe9"))
    wanted = dict.fromkeys(("uploads/7/ticket", "edited", "spare", *odd_names), "new")
    service.write(wanted | dict.fromkeys(("app.db", "app.db-wal", "pg/base/1", "link/x"), "new"))
    (live / "uploads/7/ticket").chmod(0o640)
    (live / "uploads/7").chmod(0o550)
    owner = (1234, 1235) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    for name in ("uploads/7", "uploads/7/ticket"):
        os.chown(live / name, *owner)
    moment = take_moment()
    service.write(dict.fromkeys(("uploads/8", "uploads/latin1", "edited later"), "too new"))
    shutil.copy2(live / "spare", live / "swapped later")
    service.back_up()

    commands, run = [], Repository.run

    def record(repository, *args, **options):
        commands.extend(args)
        return run(repository, *args, **options)

    monkeypatch.setattr(Repository, "run", record)
    point, staged = service.restore(at=moment)

    assert read_files(staged) == before | wanted
    assert (point.files_at, point.missing_until) == (moment, 0)
    assert (staged / "link").is_symlink()
    assert not any(outside.iterdir())
    assert not any("unchanged" in argument for argument in commands)
    for name, mode in (("uploads/7", 0o550), ("uploads/7/ticket", 0o640)):
        status = (staged / name).stat()
        assert (stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid) == (mode, *owner)


@pytest.mark.long
@needs_restic
def test_an_extract_for_another_environment_has_the_later_files(service):
    service.back_up()
    service.write({"upload": "new"})
    moment = take_moment()
    service.back_up()

    source, transfer = (
        BackupSource(service="desk", place=service.location.place, key="key"),
        "0" * 16,
    )
    wish = Stage(service="desk", at=moment, source=source)
    extracting.extract(Extract(service="desk", wish=wish, transfer=transfer, key="other"))
    extract = BackupSource(service="desk", transfer=transfer, key="other", is_extract=True)
    point, staged = service.restore(at=moment, source=extract)

    assert (read_files(staged), point.files_at) == ({"upload": "new"}, moment)


@pytest.mark.long
@needs_restic
def test_a_damaged_later_backup_needs_consent_to_the_gap(service):
    service.write({"first": "old"})
    service.back_up()
    packs = Path(service.repository.address, "data")
    intact = set(packs.glob("*/*"))
    service.write({"upload": "new"})
    moment = take_moment()
    service.back_up()
    for path in set(packs.glob("*/*")) - intact:
        path.chmod(0o600)
        path.write_bytes(bytes(path.stat().st_size))

    with pytest.raises(ConflictError):
        service.restore(at=moment)
    point, staged = service.restore(at=moment, allows_differences=True)

    assert read_files(staged) == {"first": "old"}
    assert (point.files_at, point.missing_until) == (point.at, moment)


@pytest.mark.parametrize(
    ("name", "others", "is_new", "is_taken"),
    [
        ("uploads/1", [], True, True),
        ("notes.txt", [], False, True),
        ("app.db", [], False, False),
        ("known", [], False, False),  # The manifest lists it as a SQLite database.
        ("known-wal", [], True, False),
        ("uploads/sample.db", [], True, True),  # All of it comes from the later backup.
        ("tenant.db", ["tenant.db-wal"], True, False),
        ("uploads/travel-journal", [], True, True),
        ("dump.rdb", [], True, False),
        ("appendonlydir/a.2.incr.aof", ["appendonlydir/a.aof.manifest"], True, False),
        ("pg/base/1/2", ["pg/PG_VERSION"], True, False),
        ("pg2/file", ["pg/PG_VERSION"], True, True),
        ("shop/orders.frm", ["ibdata1"], True, False),
        ("uploads/1", ["ibdata1"], True, True),
        ("uploads/1", ["uploads/PG_VERSION"], True, True),
        ("media/index/_1.cfs", ["media/index/segments_2"], True, False),
        ("member/wal/1.wal", ["member/snap/db"], True, False),
    ],
)
def test_the_files_of_a_database_are_not_mixed(name, others, is_new, is_taken):
    stores = Stores.find([name, *others], sqlite_names=["known"])
    assert stores.allows(name, is_new=is_new) == is_taken


def test_a_listed_time_keeps_its_zone():
    node = {"path": "/d/a", "mtime": "1970-01-01T01:00:01.500000001+01:00"}
    assert ListedFile.parse(node, Path("/d")).modified_at == 1.5


@pytest.mark.long
@needs_restic
def test_a_backup_from_another_private_directory_is_completed(service, tmp_path):
    service.back_up(tmp_path / "trial")
    service.write({"note": "new"})
    moment = take_moment()
    service.back_up()

    _, staged = service.restore(at=moment)

    assert read_files(staged) == {"note": "new"}
