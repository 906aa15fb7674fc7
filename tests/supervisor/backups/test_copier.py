"""Tests of copying backups between hosts.

`CopyServer` serves a restic repository over HTTP. `Copier` runs on a second host, the copy host,
and pulls new backups from that server.
"""

import dataclasses
import shutil
from contextlib import closing, nullcontext
from http.client import HTTPConnection
from pathlib import Path

import pytest
from msgspec.structs import replace

from steadlib.errors import DeniedError, UnavailableError
from supervisor.backups import disk_guard
from supervisor.backups.copier import Copier, Source
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.repository_server import CopyServer, format_authorization
from supervisor.backups.restic import Repository

KEY = "key"


@pytest.fixture
def server(tmp_path):
    server = CopyServer(
        ("127.0.0.1", 0),
        client_ip="127.0.0.1",
        repository=tmp_path / "source",
        backup_key=KEY,
        find_last_passed=str,
    )
    with server.serve_in_background():
        yield server


@pytest.fixture
def source(server):
    return Source(*server.server_address, KEY)


def test_server_requires_backup_key_and_expected_client_address(server, source):
    assert source.fetch_summary().snapshots == ()
    with pytest.raises(DeniedError):
        replace(source, backup_key="other").fetch_summary()
    server.client_ip = "127.0.0.2"
    with pytest.raises(UnavailableError):
        source.fetch_summary()


@pytest.mark.parametrize(
    ("method", "path", "byte_range", "status"),
    [
        ("GET", "/config", "", 200),
        ("GET", "/config", "bytes=1-3", 206),
        # The file has four bytes, so offset 4 is out of range.
        ("GET", "/config", "bytes=1-4", 416),
        ("GET", "/../source/config", "", 404),
        ("GET", f"/data/{'0' * 64}", "", 404),
        ("DELETE", "/config", "", 501),
        ("POST", "/config", "", 501),
    ],
)
def test_server_gives_read_only_access_to_repository_files(
    server, method, path, byte_range, status
):
    server.repository.mkdir()
    (server.repository / "config").write_text("four")
    with closing(HTTPConnection(*server.server_address)) as client:
        headers = {"Authorization": format_authorization(KEY), "Range": byte_range}
        client.request(method, path, headers=headers)
        with client.getresponse() as response:
            assert response.status == status


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.skipif(not shutil.which("restic"), reason="restic is not installed")
def test_copies_keep_their_ids_and_outlive_their_source(server, source, tmp_path, monkeypatch):
    """The second argument of `poll` is the data's generation, which each restore increases.

    `state.saved` is the time of the newest copied backup, or 0 if there is none.
    """
    original = Repository(
        program=Path(shutil.which("restic")),
        address=str(server.repository),
        password=KEY,
        project_dir=tmp_path,
    )
    (data := tmp_path / "data").mkdir()
    (data / "order").write_text("4711")
    original.create()
    original.save("shop", [data], writer="a@1", generation=7, exclude=(), guard=DiskGuard())
    (backup,) = original.list_snapshots()
    target = dataclasses.replace(original, address=str(tmp_path / "copy"))
    copier = Copier(target, nullcontext)

    with monkeypatch.context() as patch:  # The disk has reached its reserve.
        patch.setattr(disk_guard, "compute_reserve", lambda size: size)
        copier.poll(source, 7)
    assert copier.state.problem
    assert not list(Path(target.address).iterdir())

    copier = Copier(target, nullcontext)  # A restart ends the pause after a failure.
    copier.poll(source, 7)
    assert (copier.state.problem, copier.state.saved) == ("", backup.at)
    with monkeypatch.context() as patch:
        patch.setattr(Repository, "run", lambda *_, **__: pytest.fail("restic ran needlessly"))
        copier.poll(source, 7)

    # A corrupt file is detected. After the user moves the damaged copy away, a new one is made.
    pack = next(Path(target.address).glob("data/*/*"))
    pack.chmod(0o600)
    pack.write_bytes(bytes(pack.stat().st_size))
    (tmp_path / "copy.json").unlink()  # This makes a check due.
    copier = Copier(target, nullcontext)
    copier.poll(source, 7)
    assert copier.state.is_damaged
    Path(target.address).rename(tmp_path / "damaged")
    copier = Copier(target, nullcontext)
    copier.poll(source, 7)
    assert (copier.state.is_damaged, copier.state.problem) == (False, "")

    # The copy remains restorable after the source is deleted and a new generation begins.
    original.mark_incomplete(backup)
    copier.poll(source, 7)
    shutil.rmtree(server.repository)
    copier.poll(source, 8)
    assert (copier.state.generation, copier.state.saved) == (8, 0)
    assert [(copy.id, copy.is_complete) for copy in target.list_snapshots()] == [(backup.id, False)]
    restored = dataclasses.replace(target).download(backup.id, data, tmp_path / "out", DiskGuard())
    assert (restored / "order").read_text() == "4711"
