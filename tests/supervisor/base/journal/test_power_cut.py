"""Tests for the durability of the supervisor's journal and its detection of power failures."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.base.journal import history
from supervisor.base.journal.writer import Journal
from tests.support.supervisor.overlap_service import WEB, WEB_2
from tests.support.supervisor.real_supervisor import install_package, run_supervisor
from tests.support.supervisor.simulated_supervisor import simulated

LINE = b'{"at": "2026-01-01T00:00:00Z", "kind": "service", "subject": "web", "because": "up"}\n'


def test_nul_bytes_left_by_older_versions_are_ignored() -> None:
    entries, broken = history.parse(
        [LINE, bytes(300) + LINE, LINE[:30] + bytes(9) + LINE, bytes(5)]
    )
    # Each of the first three lines ends with a complete entry. The fourth has only NUL bytes.
    assert (len(entries), broken) == (3, 0)


@pytest.mark.parametrize("tail", [b"", bytes(70_000), LINE[:30], LINE[:30] + bytes(40)], ids=len)
def test_why_shows_that_the_host_went_down_during_a_rollout(tmp_path: Path, tail: bytes) -> None:
    """`tail` is what the power failure leaves at the end of the journal."""
    install_package(root := Root(tmp_path), WEB)
    with simulated(root, in_ring=True) as host:
        host.load("t/web", strategy="rolling")
        install_package(root, WEB_2)
        host.send_command("deploy start", group="web.default", release=WEB_2)
        host.wait(5)
        with host.without_supervisor(), host.settings.journal.open("ab") as journal:
            host.holder.lose_power()
            journal.write(tail)
        host.wait(1)
        why = host.stead("why", "web")
        assert why.stderr == ""
        assert "the host did not shut down cleanly" in why.stdout
        assert f"the rollout to {WEB_2}, which was interrupted" in why.stdout


def test_supervisor_restart_is_not_reported_as_a_power_cut(tmp_path: Path) -> None:
    with simulated(Root(tmp_path)) as host:
        host.cut_power()
        host.kill_supervisor()
        # Only the real power cut is reported.
        assert host.log().count("the host did not shut down") == 1


def test_the_steps_of_a_rollout_are_synced_to_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    journal, synced_sizes = Journal(tmp_path / "journal"), list[int]()
    monkeypatch.setattr(os, "fsync", lambda fd: synced_sizes.append(os.fstat(fd).st_size))
    journal.write("service", "web", "ready")
    journal.write("change", "web", "its turn")
    # Only the second entry causes an fsync, because "change" is the kind for rollout steps.
    assert synced_sizes == [journal.path.stat().st_size]


@pytest.mark.slow
def test_a_clean_shutdown_leaves_no_sign_of_a_power_cut(tmp_path: Path) -> None:
    with run_supervisor(Root(tmp_path)) as host:
        marker = host.settings.journal.with_name("boot-id")
        host.until("the boot is recorded", marker.exists)
    assert not marker.exists()
