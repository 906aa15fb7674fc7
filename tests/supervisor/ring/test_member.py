"""End-to-end tests of ring membership with real supervisor processes on loopback."""

from __future__ import annotations

import os
import re
import shutil
import signal
from pathlib import Path

import pytest

from hart.keys.cache import RingKey
from hart.root import Root
from steadlib.errors import UsageError
from supervisor.model.settings import Settings
from tests.support.ring.real_ring import APP, DB, KEY, get_member_health, local_ring, wait_for_ring
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

pytestmark = pytest.mark.slow


def get_member_id(host: RealSupervisor) -> str:
    member_id: str = host.send_command("sup status")["member_id"]
    return member_id


@pytest.mark.parametrize("key", [KEY, None], ids=["with a key", "without"])
def test_hosts_form_a_ring_from_one_peer_address(tmp_path: Path, key: RingKey | None) -> None:
    with local_ring(tmp_path, key=key) as hosts:
        wait_for_ring(*(hosts.start(name) for name in ("a", "b", "c")))


def test_bind_tracks_the_ready_members_on_other_hosts(tmp_path: Path) -> None:
    """A producer that stops is removed from its consumers' rendered configuration."""
    with local_ring(tmp_path) as hosts:
        a, b, c = (hosts.start(name) for name in ("a", "b", "c"))
        for name in ("a", "b"):
            install_package(hosts.root(name), "t/db/1/20260101000000", files=DB)
        install_package(hosts.root("c"), "t/app/1/20260101000000", files=APP)
        wait_for_ring(a, b, c)
        a.load("t/db")
        c.load("t/app", binds=["db:db.default"])
        rendered = hosts.root("c").service("app") / "config" / "app.conf"
        assert rendered.read_text().count("db=") == 1
        b.load("t/db")
        c.until(
            "both databases are rendered",
            lambda: rendered.read_text().count("db=127.0.0.1:7000") == 2,
        )
        b.send_command("stop", name="db")
        c.until("only one database is rendered", lambda: rendered.read_text().count("db=") == 1)


def test_configuration_that_one_host_applies_is_rendered_by_all(tmp_path: Path) -> None:
    """A host that joins later starts with the same configuration."""
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        for name in ("a", "b", "c"):
            install_package(hosts.root(name), "t/db/1/20260101000000", files=DB)
        wait_for_ring(a, b)
        a.load("t/db")
        b.load("t/db")
        a.apply("db.default", 1, "port = 7001\n")
        for name in ("a", "b"):
            assert (
                hosts.root(name).service("db") / "config" / "db.conf"
            ).read_text() == "port=7001\n"
        c = hosts.start("c")
        wait_for_ring(a, b, c)
        c.load("t/db")
        assert (hosts.root("c").service("db") / "config" / "db.conf").read_text() == "port=7001\n"


def test_killed_supervisor_keeps_its_identity_and_documents(
    tmp_path: Path,
) -> None:
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        wait_for_ring(a, b)
        a.apply("db.default", 1, "port = 7001\n")
        before = get_member_id(a)
        a.kill_supervisor()
        assert get_member_id(a) == before
        wait_for_ring(a, b)
        assert [row["key"] for row in a.send_command("ring records", prefix="group/")["rows"]] == [
            "group/db.default/config"
        ]


@pytest.mark.parametrize(
    "serving", ["true", "false"], ids=["not begun", "recorded but not published"]
)
def test_pending_stop_after_a_restart_waits_until_peers_are_notified(
    tmp_path: Path, serving: str
) -> None:
    """The peers still send requests to the service, and the new supervisor has not contacted
    them yet.
    """
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        install_package(b.root, "t/db/1/20260101000000", files=DB)
        wait_for_ring(a, b)
        b.load("t/db")
        b.until("b has saved its member list", (b.settings.ring_state_dir / "members").exists)
        pid = b.send_command("sup status")["pid"]
        # Freeze the supervisor, and edit its files as if it had died while stopping the service.
        os.kill(pid, signal.SIGSTOP)
        spec = b.settings.specs_dir / "db.spec"
        spec.write_text(spec.read_text().replace('desired_state = "up"', 'desired_state = "down"'))
        record = b.settings.records_dir / "db.toml"
        record.write_text(re.sub(r"(?m)^serving = .*", f"serving = {serving}", record.read_text()))
        b.kill_supervisor(pid)
        b.until_state("db", "down")
        # The new supervisor must still wait for its peers after it has seen one of them alive.
        log = b.log().rpartition("adopted running process")[2]
        assert "for other hosts to be notified" in log.partition(": alive: ")[2], log


def test_a_copied_state_directory_becomes_a_new_member(tmp_path: Path) -> None:
    """If two hosts share a key, the outdated copy creates a new key, and both keep running."""
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        wait_for_ring(a, b)
        original_id = get_member_id(b)
        shutil.copytree(hosts.root("b").sup / "ring", hosts.root("c").sup / "ring")
        for _ in range(2):  # Each restart moves b's generation further ahead of the copy.
            b.kill_supervisor()
        wait_for_ring(a, b)
        c = hosts.start("c")
        c.until("the copy has a new identity", lambda: get_member_id(c) != original_id)
        wait_for_ring(a, b, c)
        assert get_member_id(b) == original_id


def test_departed_host_stays_out_until_it_rejoins(tmp_path: Path) -> None:
    """The departure survives a supervisor restart."""
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        wait_for_ring(a, b)
        b.send_command("ring depart")
        a.until("b has departed", lambda: get_member_health(a)[get_member_id(b)] == "departed")
        b.kill_supervisor()
        assert b.send_command("ring status")["departed"]
        b.send_command("ring join", addresses=[f"127.0.0.1:{hosts.ports['a']}"])
        wait_for_ring(a, b)


def test_corrupt_ring_state_is_logged_and_does_not_prevent_startup(tmp_path: Path) -> None:
    with local_ring(tmp_path) as hosts:
        a = hosts.start("a")
        a.apply("db.default", 1, "port = 7001\n")
        a.apply("db.default", 2, "port = 7002\n")
        state = Settings(root=hosts.root("a")).ring_state_dir
        newest = max(
            (file for file in (state / "documents").rglob("*") if file.is_file()),
            key=lambda file: file.name,
        )
        newest.write_bytes(newest.read_bytes()[:-3])
        a.kill_supervisor()
        rows = a.send_command("ring records", prefix="group/")["rows"]
        assert [row["key"] for row in rows] == ["group/db.default/config"]
        assert str(newest.name) in a.log()


def test_requested_port_is_used_and_invalid_ip_is_rejected(
    tmp_path: Path,
) -> None:
    with local_ring(tmp_path) as hosts:
        a = hosts.start("a")
        address = a.send_command("ring status")["address"]
        assert address.endswith(f":{hosts.ports['a']}")
    with pytest.raises(UsageError):
        Settings(root=Root(tmp_path), ip="not an address")
