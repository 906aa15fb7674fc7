"""Tests that only one host of a rolling service group runs the release hook.

The release hook runs once per release, for example to migrate a database. The tests use two real
supervisors. The sample hook logs to `notes`, blocks until `notes.go` exists, and fails once if
`notes.fails` exists.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.ident import Ident
from tests.support.ports import free_port
from tests.support.ring.pair import two_hosts
from tests.support.supervisor.overlap_clients import install_web_release
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package

pytestmark = pytest.mark.slow
HOOK = """#!/bin/sh
echo "begins {{sys.member_id}}" >>{{cfg.notes}}
until test -e {{cfg.notes}}.go; do sleep 0.05; done
echo "ends {{sys.member_id}}" >>{{cfg.notes}}
test ! -e {{cfg.notes}}.fails || { rm {{cfg.notes}}.fails; exit 3; }
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[RealSupervisor, RealSupervisor]]:
    files = {"hooks/release": HOOK.replace("{{cfg.notes}}", str(tmp_path / "notes"))}
    with two_hosts(
        tmp_path, lambda root: install_package(root, "t/web/1.0/20260101000000", files=files)
    ) as hosts:
        yield hosts


@pytest.mark.parametrize("fails_once", [False, True])
def test_one_host_runs_hook_on_first_load_while_other_waits(
    hosts: tuple[RealSupervisor, RealSupervisor], tmp_path: Path, fails_once: bool
) -> None:
    """This survives a supervisor restart. A failed hook is retried, never on both hosts at once."""
    notes = tmp_path / "notes"
    if fails_once:
        notes.with_name("notes.fails").touch()
    for host in hosts:
        host.load("t/web", strategy="rolling", wait_s=0)

    def list_waiting_hosts() -> list[RealSupervisor]:
        return [
            host
            for host in hosts
            if "waiting for the release hook on" in host.service_status("web")["because"]
        ]

    hosts[0].until("one host is waiting", lambda: len(list_waiting_hosts()) == 1 and notes.exists())
    (hook_host,) = (host for host in hosts if host not in list_waiting_hosts())
    hook_host.kill_supervisor()
    hook_host.until(
        "the hook is adopted",
        lambda: "the release hook has been running" in hook_host.service_status("web")["because"],
    )
    assert len(notes.read_text().splitlines()) == 1
    notes.with_name("notes.go").touch()
    for host in hosts:
        host.until_state("web", "ready")
    entries = [line.split() for line in notes.read_text().splitlines()]
    assert [word for word, _ in entries] == ["begins", "ends"] * (2 if fails_once else 1)
    # Each "begins" is followed by the "ends" of the same host, so the runs did not overlap.
    assert all(begin[1] == end[1] for begin, end in zip(entries[::2], entries[1::2], strict=True))


# The release hook runs once per group, and the init hook once per host.
@pytest.mark.parametrize(("hook", "runs"), [("release", 1), ("init", 2)])
def test_in_a_rollout_the_second_host_waits_for_the_hook_only(
    tmp_path: Path, hook: str, runs: int
) -> None:
    """The second host does not wait for the first one's warm-up or health-check period."""
    notes = tmp_path / "notes"
    with two_hosts(tmp_path, lambda _: None) as hosts:
        for host in hosts:
            install_web_release(host.root, 0, "one", port := free_port(), slow=0)
            host.load("t/web", strategy="rolling", warm_up_s=200)
            new_release = install_web_release(host.root, 1, "two", port, slow=0)
            (host.root.package(Ident.parse(new_release)) / "hooks" / hook).write_text(
                HOOK.replace("{{cfg.notes}}", str(notes))
            )
        hosts[0].until(
            "both members are serving",
            lambda: hosts[0].send_command("deploy status")["groups"][0]["serving"] == 2,
        )
        policy = {"max_unavailable": "2", "min_healthy_time": "200s", "deadline": "20m"}
        hosts[0].send_command(
            "deploy start", group="web.default", release=new_release, policy=policy
        )

        def is_waiting_for_hook() -> bool:
            return "to run the new release's hooks first" in str(
                [host.send_command("deploy status", group="web.default") for host in hosts]
            )

        hosts[0].until(
            "one runs the hook, and the other waits",
            lambda: notes.exists() and is_waiting_for_hook(),
        )
        notes.with_name("notes.go").touch()
        for host in hosts:
            host.until(
                "the new instance runs",
                lambda host=host: host.service_status("web").get("next", {}).get("pid"),
            )
        assert [line.split()[0] for line in notes.read_text().splitlines()] == [
            "begins",
            "ends",
        ] * runs
