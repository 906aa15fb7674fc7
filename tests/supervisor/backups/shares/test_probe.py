"""The probe tells a usable share from one that is missing, foreign or squashes root."""

import errno
import json
import os
import shutil
import sqlite3
from contextlib import closing, nullcontext
from unittest.mock import mock_open, patch

import msgspec
import pytest

from supervisor.backups.shares import probe
from supervisor.fleet.core.data_reports import SHARE_SUFFIX
from supervisor.fleet.core.shared_data_rules import Fault, Probe, ProbeRequest
from supervisor.fleet.data.shared_data import PATTERNS

MOUNT_TABLE = """\
30 1 0:40 / /mnt/auto rw - autofs systemd-1 rw
31 1 0:41 / /mnt/my\\040share rw shared:7 - nfs4 files:/srv rw
32 1 0:41 / /hab/svc/a/data rw - nfs4 files:/srv/shop.files/a/data rw
33 1 0:42 /shop.files/b/data /hab/svc/b/data rw - fuse /srv rw
34 1 8:16 / /hab/svc/c/data rw - ext4 /dev/sdb rw
"""


@pytest.fixture
def run(tmp_path, monkeypatch, capsys):
    """Return a function that probes `tmp_path` as root would if it were a mount point."""
    monkeypatch.setattr(probe, "read_mounts", lambda: {str(tmp_path): False})
    monkeypatch.setattr(probe, "TEST_OWNER", os.geteuid())
    monkeypatch.setattr(os, "chown", lambda *_: None)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(os, "umask", lambda _: 0)

    def run_probe(member_id="a", mount_point=tmp_path, share_id="", challenges=()):
        request = ProbeRequest(
            mount_point=str(mount_point),
            directory=f"{mount_point}/shop.files/web",
            data_dir=str(tmp_path / "data"),
            share_id=share_id,
            member_id=member_id,
            challenge=f"of {member_id}",
            challenges=dict(challenges),
            patterns=PATTERNS,
        )
        probe.main(msgspec.json.encode(request))
        return msgspec.convert(json.loads(capsys.readouterr().out), Probe)

    return run_probe


def test_only_a_services_directory_counts_as_attached_and_an_idle_automount_as_nothing():
    assert probe.DIRECTORY_SUFFIX == SHARE_SUFFIX
    with patch("builtins.open", mock_open(read_data=MOUNT_TABLE)):
        mounts = probe.read_mounts()
    assert mounts == {
        "/mnt/my share": False,
        "/hab/svc/a/data": True,
        "/hab/svc/b/data": True,
        "/hab/svc/c/data": False,
    }


def test_nothing_is_written_to_an_unmounted_directory_or_to_another_share(run, tmp_path):
    (plain := tmp_path / "plain").mkdir()
    assert run(mount_point=plain).fault is Fault.UNMOUNTED
    assert run(mount_point=tmp_path / "missing").fault is Fault.UNMOUNTED
    assert run(share_id="1234").fault is Fault.FOREIGN
    assert list(tmp_path.rglob("*")) == [plain]


def test_a_host_finds_only_the_current_challenges_on_its_own_share(run):
    run("b")
    run("c")
    result = run(challenges={"b": "of b", "c": "a later one", "d": "of d"})
    assert result == Probe(responses={"of b": True, "a later one": False, "of d": False})


def test_a_share_that_ignores_owners_is_refused(run, monkeypatch):
    monkeypatch.setattr(probe, "TEST_OWNER", probe.TEST_OWNER + 1)
    assert run().fault is Fault.SQUASHED


def test_an_attached_share_reports_its_space(run, tmp_path, monkeypatch):
    run()
    (tmp_path / "shop.files/web/identity").write_text("1234 3000")
    (tmp_path / "data").mkdir()
    monkeypatch.setattr(probe, "is_attached", lambda *_: True)
    assert run(share_id="1234").space.size == shutil.disk_usage(tmp_path).total


def test_the_survey_ignores_what_is_not_data_and_finds_only_real_databases(tmp_path):
    def survey():
        return Probe(**probe.survey_files(str(tmp_path), PATTERNS))

    def create_database(path):
        with closing(sqlite3.connect(path)) as database:
            database.execute("CREATE TABLE notes (text)")

    (tmp_path / ".stead").mkdir()
    (tmp_path / ".nfs000000000123abcd00000001").touch()
    assert survey() == Probe(is_empty=True)
    (tmp_path / "uploads").mkdir()
    assert survey() == Probe(is_empty=False)
    (tmp_path / "Thumbs.db").write_text("pictures")
    create_database(tmp_path / "uploads/visitor.db")
    assert survey() == Probe(is_empty=False, has_files=True)
    create_database(tmp_path / "app.sqlite3")
    assert "app.sqlite3" in survey().database


def test_the_survey_continues_if_another_host_deletes_a_directory(tmp_path, monkeypatch):
    def read_stale_directory():
        yield from ()
        raise OSError(errno.ESTALE, "Stale file handle")

    def scan(path, original=os.scandir):
        return nullcontext(read_stale_directory()) if "deleted" in path else original(path)

    for name in ("deleted", "kept/uploads"):
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "kept/uploads/1").touch()
    with monkeypatch.context() as patched:
        patched.setattr(os, "scandir", scan)
        assert probe.survey_files(str(tmp_path), PATTERNS)["has_files"]
        with pytest.raises(OSError, match="Stale"):
            probe.survey_files(str(tmp_path / "deleted"), PATTERNS)
