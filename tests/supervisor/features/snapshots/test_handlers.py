"""Tests of `stead ring snapshot save` and `restore`.

A snapshot is an encrypted backup of the state of a ring (a cluster of supervisors). Restoring it
never overwrites newer state.

`read_web` returns the service's release, `word` setting and password, which `set_up_web` sets to
WEB, "saved" and "first-value". `code` is the expected exit code: 3 (invalid input), 4 (untrusted),
5 (not found) or 6 (conflict).
"""

from unittest.mock import AsyncMock

import pytest

from hart.keys.cache import generate_ring_key
from supervisor.features.snapshots import transfer
from tests.support.sim.fleet.aws import SNAPSHOT_URL
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.snapshots import NEWER, new_host, read_web, run, set_up_web
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.secret_service import FILES, WEB

pytestmark = pytest.mark.slow


@pytest.fixture
def snapshot_file(tmp_path):
    with new_host(tmp_path / "old") as host:
        set_up_web(host)
        run(host, "ring", "snapshot", "save", tmp_path / "snapshot")
    return tmp_path / "snapshot"


def test_a_new_host_gets_the_release_configuration_files_and_secrets(snapshot_file, tmp_path):
    assert b"first-value" not in snapshot_file.read_bytes()
    with new_host(tmp_path / "new", NEWER) as host:
        assert "restored web.default" in run(host, "ring", "snapshot", "restore", snapshot_file)
        host.kill_supervisor()
        host.load("t/web", strategy="rolling")
        assert read_web(host) == (WEB, "saved", "first-value")
        assert (host.root.service("web") / "files/motd").read_text() == "welcome"
        assert "restored from a ring snapshot" in run(host, "rollout", "status", "web.default")


def test_an_outdated_snapshot_changes_nothing(snapshot_file, tmp_path):
    with new_host(tmp_path / "new") as host:
        run(host, "ring", "snapshot", "restore", snapshot_file)
        run(host, "config", "apply", "web.default", "word=later")
        run(host, "config", "apply", "--secret", "web.default", "password", stdin="second-value")
        run(host, "file", "remove", "web.default", "motd")
        assert "nothing was restored" in run(host, "ring", "snapshot", "restore", snapshot_file)
        host.load("t/web", strategy="rolling")
        assert read_web(host) == (WEB, "later", "second-value")
        assert not (host.root.service("web") / "files/motd").exists()


def test_unrelated_ring_neither_restores_nor_overwrites_the_snapshot(snapshot_file, tmp_path):
    """Revision numbers are not comparable: the new ring's 1 is newer than the snapshot's 2."""
    content = snapshot_file.read_bytes()
    with new_host(tmp_path / "new") as host:
        run(host, "config", "apply", "web.default", "word=anew")
        assert "shares no history" in run(
            host, "ring", "snapshot", "restore", snapshot_file, code=6
        )
        run(host, "ring", "snapshot", "save", snapshot_file, code=6)
        host.load("t/web")
        assert read_web(host) == (WEB, "anew", "none")
    assert snapshot_file.read_bytes() == content


def test_wrong_key_and_corrupt_file_are_rejected(snapshot_file, tmp_path):
    with new_host(tmp_path / "other", key=generate_ring_key("t", "20260101000000")) as host:
        assert "stead ring key import" in run(
            host, "ring", "snapshot", "restore", snapshot_file, code=4
        )
    snapshot_file.write_bytes(snapshot_file.read_bytes()[:-1])
    with new_host(tmp_path / "new") as host:
        assert "is corrupt" in run(host, "ring", "snapshot", "restore", snapshot_file, code=3)


def test_a_rollout_that_has_lost_all_its_hosts_continues_on_a_new_host(tmp_path):
    with new_host(tmp_path / "old") as host:
        set_up_web(host)
        install_package(host.root, NEWER, files=FILES)
        run(host, "rollout", "start", "web.default", "--release", NEWER)
        run(host, "ring", "snapshot", "save", tmp_path / "snapshot")
    with new_host(tmp_path / "new", NEWER) as host:
        run(host, "ring", "snapshot", "restore", tmp_path / "snapshot")
        host.load("t/web", strategy="rolling")
        host.until(
            "the rollout has finished",
            lambda: not host.send_command("deploy status", group="web")["open"],
        )
        assert read_web(host) == (NEWER, "saved", "first-value")


def test_snapshot_of_a_diverged_ring_is_rejected(snapshot_file, tmp_path):
    for name in ("one", "other"):
        with new_host(tmp_path / name) as host:
            run(host, "ring", "snapshot", "restore", snapshot_file)
            run(host, "config", "apply", "web.default", f"word={name}")
            run(host, "ring", "snapshot", "save", tmp_path / f"{name}.snapshot")
    with new_host(tmp_path / "one") as host:
        assert "changed independently" in run(
            host, "ring", "snapshot", "restore", tmp_path / "other.snapshot", code=6
        )


def test_restore_from_a_missing_or_empty_s3_snapshot_fails(tmp_path, monkeypatch):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        host = fleet.add_host()
        fleet.until("a first boot saves the snapshot", lambda: fleet.aws.snapshot)
        assert "contains no service groups" in run(host, "ring", "snapshot", "restore", code=5)
        # Restoring only the record that identifies the ring is not a success either.
        with monkeypatch.context() as patches:
            patches.setattr(transfer, "restore_records", AsyncMock(return_value=1))
            run(host, "ring", "snapshot", "restore", code=5)
        run(host, "rollout", "freeze", "--until", "2h")  # This record belongs to no group.
        fleet.wait(60)
        assert "nothing was restored" in run(host, "ring", "snapshot", "restore")
        fleet.aws.snapshot = b""
        monkeypatch.setattr(fleet.aws, "_snapshot_version", 0)  # The object is deleted.
        for options in ((), ("--force",)):
            output = run(host, "ring", "snapshot", "restore", *options, code=5)
            assert f"{SNAPSHOT_URL} does not exist" in output
        assert not fleet.aws.snapshot
        fleet.until("the host saves the snapshot again", lambda: fleet.aws.snapshot)
