"""Tests for running services in a systemd unit separate from that of their parent, the holder.

These tests mock systemd. tests/machines covers the real one.
"""

import os

import pytest

from supervisor.holder import services_unit
from supervisor.holder.services_unit import ServicesUnit, find_restrictions, starts_in_subgroup

UNRESTRICTED = "MemoryMax=infinity\nAllowedCPUs=\nDevicePolicy=auto\nRestrictNetworkInterfaces=~\n"


def test_restrictions_are_the_properties_that_differ_from_their_defaults() -> None:
    assert find_restrictions(UNRESTRICTED) == []
    restricted = f"{UNRESTRICTED}MemoryHigh=1048576\nIPAddressDeny=0.0.0.0/0 ::/0\n"
    assert find_restrictions(restricted) == ["IPAddressDeny", "MemoryHigh"]


@pytest.mark.parametrize(
    ("own_unit", "parent_pid", "uid", "properties", "is_started"),
    [
        ("stead.service", 1, 0, UNRESTRICTED, True),
        ("stead.service", 1, 0, "IPAddressDeny=0.0.0.0/0\n", False),
        ("stead.service", 1, 1000, UNRESTRICTED, False),
        # The holder was not started by systemd itself.
        ("ci-runner.service", 4711, 0, UNRESTRICTED, False),
        # The holder runs in a login session.
        ("session-3.scope", 1, 0, UNRESTRICTED, False),
    ],
)
def test_separate_unit_starts_only_if_holder_is_an_unrestricted_root_service(
    tmp_path, monkeypatch, own_unit, parent_pid, uid, properties, is_started
) -> None:
    commands = []
    monkeypatch.setattr(services_unit, "_run", lambda *argv: commands.append(argv) or properties)
    monkeypatch.setattr(os, "getppid", lambda: parent_pid)
    monkeypatch.setattr(os, "geteuid", lambda: uid)
    # start() returns the reason for not starting the unit, or "" on success.
    reason = ServicesUnit(f"{tmp_path}/system.slice/{own_unit}", suffix="1-2").start()
    assert (reason == "") == is_started
    assert any(command[0] == "systemd-run" for command in commands) == is_started


@pytest.mark.parametrize(
    ("output", "expected"),
    [
        ("systemd 252 (252.39-1~deb12u1)\n+PAM +AUDIT\n", False),
        ("systemd 255 (255.4-1ubuntu8)\n", True),
        ("systemd 257 (257.9-1~deb13u1)\n", True),
        ("systemd 258 (258~rc1-1)\n", False),
        ("", False),
    ],
)
def test_only_some_versions_of_systemd_start_the_holder_in_its_subgroup(
    monkeypatch, output, expected
) -> None:
    """The subgroup is the child cgroup that the unit's `DelegateSubgroup=` setting names."""
    monkeypatch.setattr(services_unit, "_run", lambda *argv: output)
    assert starts_in_subgroup() == expected
