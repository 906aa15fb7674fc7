"""A group with rollouts on two hosts at once, at its first load and in a rollout: one of them runs
the release hook.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.ident import Ident
from tests.support.ports import free_port
from tests.support.ring.pair import two_hosts
from tests.support.supervisor.overlap_clients import release
from tests.support.supervisor.real_supervisor import Supervised, lay_package

pytestmark = pytest.mark.slow
HOOK = """#!/bin/sh
echo "begins {{sys.member_id}}" >>{{cfg.notes}}
until test -e {{cfg.notes}}.go; do sleep 0.05; done
echo "ends {{sys.member_id}}" >>{{cfg.notes}}
test ! -e {{cfg.notes}}.fails || { rm {{cfg.notes}}.fails; exit 3; }
"""


@pytest.fixture
def hosts(tmp_path: Path) -> Iterator[tuple[Supervised, Supervised]]:
    files = {"hooks/release": HOOK.replace("{{cfg.notes}}", str(tmp_path / "notes"))}
    with two_hosts(
        tmp_path, lambda root: lay_package(root, "t/web/1.0/20260101000000", files=files)
    ) as hosts:
        yield hosts


@pytest.mark.parametrize("fails", [False, True])
def test_one_host_runs_it_and_the_other_waits(
    hosts: tuple[Supervised, Supervised], tmp_path: Path, fails: bool
) -> None:
    """Also while the supervisor there is restarted. If it fails, it is tried again, and never on
    both hosts at once.
    """
    notes = tmp_path / "notes"
    if fails:
        notes.with_name("notes.fails").touch()
    for host in hosts:
        host.load("t/web", strategy="rolling", wait_s=0)

    def waiting() -> list[Supervised]:
        return [
            host
            for host in hosts
            if "waiting for the release hook on" in host.row("web")["because"]
        ]

    hosts[0].until("one waits", lambda: len(waiting()) == 1 and notes.exists())
    (other,) = (host for host in hosts if host not in waiting())
    other.kill_supervisor()
    other.until(
        "it is found", lambda: "the release hook has been running" in other.row("web")["because"]
    )
    assert len(notes.read_text().splitlines()) == 1
    notes.with_name("notes.go").touch()
    for host in hosts:
        host.until_state("web", "ready")
    told = [line.split() for line in notes.read_text().splitlines()]
    assert [word for word, _ in told] == ["begins", "ends"] * (2 if fails else 1)
    assert all(begin[1] == end[1] for begin, end in zip(told[::2], told[1::2], strict=True))


@pytest.mark.parametrize(("hook", "runs"), [("release", 1), ("init", 2)])
def test_in_a_rollout_the_second_host_waits_for_the_hook_only(
    tmp_path: Path, hook: str, runs: int
) -> None:
    """Not for the health-check period of the first, and not for the end of its warm-up."""
    notes = tmp_path / "notes"
    with two_hosts(tmp_path, lambda _: None) as hosts:
        for host in hosts:
            release(host.root, 0, "one", port := free_port(), slow=0)
            host.load("t/web", strategy="rolling", warm_up_s=200)
            new = release(host.root, 1, "two", port, slow=0)
            (host.root.package(Ident.parse(new)) / "hooks" / hook).write_text(
                HOOK.replace("{{cfg.notes}}", str(notes))
            )
        hosts[0].until(
            "it knows both members",
            lambda: hosts[0].ask("deploy status")["groups"][0]["serving"] == 2,
        )
        policy = {"max_unavailable": "2", "min_healthy_time": "200s", "deadline": "20m"}
        hosts[0].ask("deploy start", group="web.default", release=new, policy=policy)

        def awaited() -> bool:
            return "to run the new release's hooks first" in str(
                [host.ask("deploy status", group="web.default") for host in hosts]
            )

        hosts[0].until(
            "one runs the hook, and the other waits", lambda: notes.exists() and awaited()
        )
        notes.with_name("notes.go").touch()
        for host in hosts:
            host.until(
                "its next copy runs", lambda host=host: host.row("web").get("next", {}).get("pid")
            )
        assert [line.split()[0] for line in notes.read_text().splitlines()] == [
            "begins",
            "ends",
        ] * runs
