"""Tests of detecting host capabilities, using file trees that imitate Linux distributions."""

import asyncio
import os
from types import SimpleNamespace

import pytest

from supervisor.features.doctor import handlers
from supervisor.features.doctor.capabilities import probes
from supervisor.features.doctor.capabilities.messages import GetCapabilities, HostCapabilities

UNIT = {"etc/systemd/system/stead.service": "[Service]\nExecStart=/hab/bin/stead sup run\n"}


def probe(root, files):
    """Add `files` to the tree under `root`, keeping those of earlier calls, and probe it."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return probes.probe_host(root)


def test_ubuntu_capabilities_are_detected(tmp_path) -> None:
    files = {
        **UNIT,
        "etc/needrestart/needrestart.conf": "",
        "etc/ufw/ufw.conf": "ENABLED=yes\n",
        "sys/module/apparmor/parameters/enabled": "Y\n",
        "proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1\n",
        "run/reboot-required": "",
    }
    host = probe(tmp_path, files)
    assert host.firewall.name == "ufw"
    assert host.has_apparmor
    assert host.restricts_user_namespaces
    assert host.is_reboot_due
    assert host.needrestart_applies
    assert probe(tmp_path, {"etc/needrestart/conf.d/stead.conf": ""}).needrestart_applies is False
    assert probe(tmp_path, {"etc/ufw/ufw.conf": "ENABLED=no\n"}).firewall is None


def test_red_hat_capabilities_are_detected(tmp_path, monkeypatch) -> None:
    labels = {"/hab/bin/stead": b"unconfined_u:object_r:default_t:s0\0"}
    monkeypatch.setattr(os, "getxattr", lambda path, _: labels[path])
    files = {**UNIT, "sys/fs/selinux/enforce": "1", "boot/vmlinuz-5.14.0": ""}
    # A reboot is due if a kernel file is newer than the boot time (`btime`).
    host = probe(tmp_path, {**files, "proc/stat": "btime 99999999999\n"})
    assert (host.selinux, host.program_label) == ("enforcing", "default_t")
    assert (host.needrestart_applies, host.is_reboot_due) == (None, False)
    assert probe(tmp_path, {"proc/stat": "btime 1\n"}).is_reboot_due
    enabled = {"etc/systemd/system/multi-user.target.wants/firewalld.service": ""}
    assert probe(tmp_path, enabled).firewall.name == "firewalld"


@pytest.mark.parametrize(
    ("mapping", "library"),
    [
        ("r-xp 00026000 fe:00 131 /usr/lib/x86_64-linux-gnu/libc.so.6 (deleted)", "libc.so.6"),
        (
            "r-xp 00000000 fe:00 131 /usr/lib64/libssl.so.3.0.7;65a1b2c3 (deleted)",
            "libssl.so.3.0.7",
        ),
        ("r-xp 00026000 fe:00 131 /usr/lib/x86_64-linux-gnu/libc.so.6", ""),
        ("r--p 00000000 fe:00 131 /usr/lib/locale/locale-archive (deleted)", ""),
        ("r-xp 00000000 fe:00 131 /tmp/libjni123.so (deleted)", ""),
    ],
)
def test_only_a_replaced_system_library_makes_a_restart_due(monkeypatch, mapping, library) -> None:
    maps = f"7f0000000000-7f0000100000 {mapping}\n".encode()
    monkeypatch.setattr(probes.procfs, "read_proc_file", lambda _: maps)
    assert probes.find_replaced_library([1]) == library


@pytest.mark.parametrize(
    ("stale_pid", "is_due"), [(os.getpid, True), (lambda: 7, True), (lambda: 0, False)]
)
def test_a_replaced_library_in_the_supervisor_or_holder_makes_a_reboot_due(
    monkeypatch, stale_pid, is_due
) -> None:
    """The holder (PID 7) is the parent process of the services. PID 0 matches neither process."""
    monkeypatch.setattr(handlers, "probe_host", HostCapabilities)
    monkeypatch.setattr(
        handlers,
        "find_replaced_library",
        lambda pids: "libc.so.6" if stale_pid() in pids else "",
    )
    host = SimpleNamespace(
        services={},
        depots=SimpleNamespace(configured_url=None, declared_authority=""),
        holder=SimpleNamespace(info=SimpleNamespace(pid=7, missing_limits={})),
        settings=SimpleNamespace(reserved_memory=0),
        sys=SimpleNamespace(ip="127.0.0.1"),
    )
    result = asyncio.run(handlers.capabilities(host, GetCapabilities(), print))
    assert result.is_reboot_due is is_due
