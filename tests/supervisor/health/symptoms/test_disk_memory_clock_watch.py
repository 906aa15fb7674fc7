"""Tests of incidents for a full disk, low memory and clock jumps, in virtual time."""

from __future__ import annotations

import os
from types import SimpleNamespace

import pytest

from hart.root import Root
from steadlib.limits import GIB, MIB
from supervisor.base import clock
from supervisor.features.notifications.message import describe_event
from supervisor.features.notifications.notifier import Notifier
from supervisor.health.symptoms import disk_memory_clock_watch
from supervisor.health.symptoms.core.disk_memory_clock_rules import (
    describe_low_disk,
    describe_low_memory,
)
from supervisor.health.symptoms.disk_memory_clock_watch import HostWatch
from supervisor.holder.client.connection import Exited
from supervisor.model.groups.facts import encode_failure, parse_failure
from supervisor.model.symptom import IncidentKind
from tests.support.supervisor import simulated_holder
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_low_resource_thresholds_have_hysteresis():
    """A shortage is only resolved when twice the threshold is available."""

    def is_full(free, size, *, was_low=False, inodes=None):
        return bool(describe_low_disk("/", free=free, size=size, inodes=inodes, was_low=was_low))

    assert is_full(free=200 * MIB, size=10 * GIB)
    assert not is_full(free=400 * MIB, size=10 * GIB)
    assert is_full(free=400 * MIB, size=10 * GIB, was_low=True)
    # The threshold is a share of the disk's size, but at most 1 GiB.
    assert not is_full(free=2 * GIB, size=1000 * GIB)
    assert is_full(free=5 * GIB, size=10 * GIB, inodes=3)
    assert (
        describe_low_memory(available=20 * MIB, size=GIB, was_low=False)
        == "20 MiB of 1 GiB are available"
    )


@pytest.mark.slow
def test_host_problem_sends_one_message_within_a_minute_and_can_be_silenced(tmp_path, monkeypatch):
    sent, disk = (
        [],
        SimpleNamespace(f_bavail=10 * GIB, f_blocks=20 * GIB, f_frsize=1, f_files=0, f_flag=0),
    )

    async def send(events):
        sent.extend(map(describe_event, events))
        return list(events), None

    def collect_for_a_minute():
        host.wait(60)
        messages, sent[:] = sent[:], []
        return messages

    monkeypatch.setattr(os, "statvfs", lambda _: disk)
    monkeypatch.setattr(disk_memory_clock_watch, "check_memory", lambda was_low: "")
    monkeypatch.setattr(disk_memory_clock_watch, "is_clock_synchronized", lambda: False)
    parts = [HostWatch, lambda host: Notifier(host, host.rollouts, "test", send)]
    with (
        simulated(Root(tmp_path), in_ring=True, parts=parts) as host,
        monkeypatch.context() as patch,
    ):
        assert collect_for_a_minute() == []
        # The disk fills up and recovers.
        disk.f_bavail = MIB
        (message,) = collect_for_a_minute()
        assert "has 1 MiB of 20 GiB free. Next: stead --on " in message
        assert "disk full" in host.stead("incident", "list").stdout
        disk.f_bavail = 10 * GIB
        assert ["no longer reported as full" in text for text in collect_for_a_minute()] == [True]
        # A clock jump is only alerted once its silence is removed.
        silence_output = host.stead("incident", "silence", "event=clock changed", "--for=1d").stderr
        patch.setattr(clock, "wall", lambda wall=clock.wall: wall() - 600)
        assert collect_for_a_minute() == []
        assert "clock changed, silenced" in host.stead("incident", "list").stdout
        assert host.stead("incident", "unsilence", silence_output.split()[-1]).returncode == 0
        assert ["jumped back by 10 min" in text for text in collect_for_a_minute()] == [True]
        patch.setattr(disk_memory_clock_watch, "is_clock_synchronized", lambda: True)
        assert ["no longer reported as wrong" in text for text in collect_for_a_minute()] == [True]
        # Such a short interval is a usage error (exit code 2).
        assert host.stead("incident", "rules", "--repeat-interval=1m").returncode == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cause", "cause_code", "is_oom"),
    [("any wording", "oom", True), ("", "", False)],
)
def test_oom_kill_is_recognized_by_its_code(tmp_path, monkeypatch, cause, cause_code, is_oom):
    monkeypatch.setattr(disk_memory_clock_watch, "check_memory", lambda was_low: "")
    causes = {"cause": cause, "cause_code": cause_code}
    monkeypatch.setattr(simulated_holder, "Exited", lambda **fields: Exited(**fields | causes))
    install_package(Root(tmp_path), "t/web/1.0/20260101000000", files={"service.toml": ""})
    with simulated(Root(tmp_path), in_ring=True, parts=[HostWatch]) as host:
        host.load("t/web")
        host.exit("web", signal=9)
        host.until("the failure is published", lambda: host.member("web").failure)
        published = {"trouble": encode_failure(host.member("web").failure)}
        assert parse_failure(published, "fact").out_of_memory == is_oom
        host.wait(60)
        assert (IncidentKind.OUT_OF_MEMORY in host.stead("incident", "list").stdout) == is_oom
