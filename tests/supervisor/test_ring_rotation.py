"""Tests for rotating the encryption key of a running ring (a cluster of real supervisors).

No host may be declared dead, and no concurrent change may be lost. A host that is offline for the
whole rotation must have the new key imported manually.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event
from typing import Any

import pytest

from hart.keys.cache import KeyCache, KeyKind, generate_ring_key
from steadlib.errors import ConflictError, UnavailableError
from supervisor.gossip.keys.keyring import key_id
from supervisor.ring.keyfiles import load_cached_keys
from tests.support.ring.real_ring import (
    DB,
    KEY,
    LocalRing,
    get_member_health,
    local_ring,
    wait_for_ring,
)
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

pytestmark = pytest.mark.slow

OLD_KEY_ID = key_id(KEY.raw).hex()


def rotate(host: RealSupervisor) -> str:
    """Add a key, make it primary, remove the old key, and return the new key's ID."""
    new_key_id: str = run_key_command(host, "add")["key"]
    run_key_command(host, "use", key=new_key_id)
    run_key_command(host, "remove", key=OLD_KEY_ID)
    return new_key_id


def run_key_command(host: RealSupervisor, command: str, **fields: Any) -> dict[str, Any]:
    """Run a `ring key` command and check that all live members have applied it."""
    result: dict[str, Any] = host.send_command(f"ring key {command}", **fields)
    assert result["waiting_for"] == [], (command, host.log())
    return result


def keep_applying_config(host: RealSupervisor, stop: Event) -> int:
    """Apply new configuration versions until `stop` is set, and return the last version."""
    version = 0
    while not stop.is_set():
        version += 1
        result = host.apply("db.default", version, f"port = {7000 + version}\n")
        # Both hosts that run the service must have applied the version.
        assert (result["accepted"], result["rendered"], result["failed"]) == (2, 2, [])
    return version


def get_key_ids(host: RealSupervisor) -> tuple[str, list[str]]:
    """Return the ID of the host's primary key and the IDs of its other keys."""
    status = host.send_command("ring status")
    return status["key"], status["other_keys"]


def list_cached_key_ids(hosts: LocalRing, name: str) -> set[str]:
    return {
        key_id(key.raw).hex() for key in load_cached_keys(KeyCache(hosts.root(name).keys), "prod")
    }


def test_rotation_during_config_changes_loses_no_member_or_change(
    tmp_path: Path,
) -> None:
    with local_ring(tmp_path) as hosts:
        a, b, c = all_hosts = tuple(hosts.start(name) for name in ("a", "b", "c"))
        for name in ("a", "b"):
            install_package(hosts.root(name), "t/db/1/20260101000000", files=DB)
        wait_for_ring(*all_hosts)
        a.load("t/db")
        b.load("t/db")
        stop = Event()
        with ThreadPoolExecutor(1) as pool:
            applying = pool.submit(keep_applying_config, b, stop)
            try:
                with pytest.raises(ConflictError, match="is the primary key"):
                    c.send_command("ring key remove", key=OLD_KEY_ID)
                new_key_id = rotate(a)
            finally:
                stop.set()
            version = applying.result(timeout=60)
        assert version >= 1
        for name, host in zip(("a", "b", "c"), all_hosts, strict=True):
            host.until(
                "the host has only the new key",
                lambda host=host: get_key_ids(host) == (new_key_id, []),
            )
            host.until(
                "the new key is cached",
                lambda name=name: {new_key_id} == list_cached_key_ids(hosts, name),
            )
            host.until(
                "all members are alive",
                lambda host=host: set(get_member_health(host).values()) == {"alive"},
            )
            # A host that lagged behind would have its packets refused and appear dead.
            assert "key" not in {
                row["reason"] for row in host.send_command("ring status")["refused"]
            }
            assert ": suspect: " not in host.log()
        (row,) = c.send_command("ring key list")["keys"]
        # All three hosts use the new key, and none lacks it.
        assert (row["id"], len(row["used_by"]), row["lacking"]) == (new_key_id, 3, [])
        for name in ("a", "b"):
            assert (
                hosts.root(name).service("db") / "config" / "db.conf"
            ).read_text() == f"port={7000 + version}\n"
        for host in all_hosts:  # A restart must ignore the old key even if it is back in the cache.
            KeyCache(host.root.keys).store(KEY)
            host.kill_supervisor()
        wait_for_ring(*all_hosts)
        assert [get_key_ids(host) for host in all_hosts] == [(new_key_id, [])] * 3


def test_key_distributed_out_of_band_replaces_leaked_key(
    tmp_path: Path,
) -> None:
    """Follow the threat model: import the key manually, restart the supervisors, and remove the
    old key.

    It must also work after a normal rotation.
    """
    with local_ring(tmp_path) as hosts:
        a, b = hosts.start("a"), hosts.start("b")
        wait_for_ring(a, b)
        leaked_key_id = rotate(a)
        key = generate_ring_key("prod", "20990101000000")
        for host in (a, b):
            KeyCache(host.root.keys).store(key)
            host.kill_supervisor()
        wait_for_ring(a, b)
        new_key_id = key_id(key.raw).hex()
        assert [get_key_ids(host) for host in (a, b)] == [(new_key_id, [leaked_key_id])] * 2
        run_key_command(b, "remove", key=leaked_key_id)
        for host in (a, b):
            host.until(
                "the host has only the new key",
                lambda host=host: get_key_ids(host) == (new_key_id, []),
            )
        for host in (a, b):
            host.kill_supervisor()
        wait_for_ring(a, b)
        assert [get_key_ids(host) for host in (a, b)] == [(new_key_id, [])] * 2


def test_host_that_missed_rotation_rejoins_after_manual_key_import(
    tmp_path: Path,
) -> None:
    """Both sides report the cause and the fix, and the host's services run in the meantime."""
    with local_ring(tmp_path) as hosts:
        a, b, c = (hosts.start(name) for name in ("a", "b", "c"))
        install_package(hosts.root("c"), "t/db/1/20260101000000", files=DB)
        wait_for_ring(a, b, c)
        c.load("t/db", wait_s=60)
        assert c.stop() == 0
        a.until("c has departed", lambda: "departed" in get_member_health(a).values())
        new_key_id = rotate(a)
        c = hosts.start("c")
        c.until_listed("db", "ready")
        assert get_key_ids(c) == (OLD_KEY_ID, [])
        a.until(
            "a names the cause",
            lambda: "another member encrypts with a key that this host does not have" in a.log(),
        )
        c.until(
            "c warns about a missed rotation",
            lambda: (
                "this host missed a ring key rotation; next: compare stead ring key list" in c.log()
            ),
        )
        assert "stead ring key import" in c.send_command("ring status")["alone"]
        refused = next(
            row for row in a.send_command("ring status")["refused"] if row["reason"] == "key"
        )
        assert "stead ring key import" in refused["next"]
        with pytest.raises(
            UnavailableError,
            match="no member responded; members with a different ring key do not respond",
        ):
            c.send_command("ring join", addresses=[f"127.0.0.1:{hosts.ports['a']}"], wait_s=1)
        latest = KeyCache(hosts.root("a").keys).latest("prod", KeyKind.RING)
        # This is equivalent to `stead ring key export prod` on a and `stead ring key import` on c.
        KeyCache(hosts.root("c").keys).store(latest)
        c.kill_supervisor()
        wait_for_ring(a, b, c)
        c.until("c uses the new key", lambda: get_key_ids(c) == (new_key_id, []))
        assert c.send_command("ring status")["alone"] is None
        assert c.service_status("db")["state"] == "ready"
