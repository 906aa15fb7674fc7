"""Reading a host's capabilities, from file trees that are laid out like other distributions."""

import asyncio
import os
from types import SimpleNamespace

import pytest

from supervisor.api.commands import capabilities
from supervisor.model.messages.capabilities import GetCapabilities, HostCapabilities
from supervisor.monitoring.capabilities import probes
from supervisor.monitoring.capabilities.firewall import parse_firewalld, parse_ufw

UNIT = {"etc/systemd/system/stead.service": "[Service]\nExecStart=/hab/bin/stead sup run\n"}
UFW_RULES = """\
### tuple ### limit tcp 22 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow tcp 80,443 0.0.0.0/0 any 0.0.0.0/0 Nginx%20Full - in
### tuple ### allow_log any 8000:8100 0.0.0.0/0 any 10.0.0.0/8 in_eth1 comment=776562
### tuple ### allow any any 0.0.0.0/0 any 10.0.0.2 in
### tuple ### allow udp 53 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### deny tcp 25 0.0.0.0/0 any 0.0.0.0/0 in
### tuple ### allow tcp 587 0.0.0.0/0 any 0.0.0.0/0 out
"""
FIREWALLD_ZONE = """\
public (active)
  target: default
  interfaces: eth0
  services: cockpit dhcpv6-client http ssh
  ports: 9000-9100/tcp 53/udp
  forward-ports:
  rich rules:
"""


def probe(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return probes.probe_host(root)


def test_an_ubuntu_host(tmp_path) -> None:
    files = {
        **UNIT,
        "etc/needrestart/needrestart.conf": "",
        "etc/ufw/ufw.conf": "ENABLED=yes\n",
        "etc/default/ufw": 'DEFAULT_INPUT_POLICY="DROP"\n',
        "etc/ufw/user.rules": UFW_RULES,
        "sys/module/apparmor/parameters/enabled": "Y\n",
        "proc/sys/kernel/apparmor_restrict_unprivileged_userns": "1\n",
        "run/reboot-required": "",
    }
    host = probe(tmp_path, files)
    assert host.firewall.open_ports == [(22, 22), (80, 80), (443, 443), (8000, 8100)]
    assert host.has_apparmor
    assert host.restricts_user_namespaces
    assert host.is_reboot_due
    assert host.needrestart_applies
    assert probe(tmp_path, {"etc/needrestart/conf.d/stead.conf": ""}).needrestart_applies is False
    assert probe(tmp_path, {"etc/ufw/ufw.conf": "ENABLED=no\n"}).firewall is None


def test_a_red_hat_host(tmp_path, monkeypatch) -> None:
    labels = {"/hab/bin/stead": b"unconfined_u:object_r:default_t:s0\0"}
    monkeypatch.setattr(os, "getxattr", lambda path, _: labels[path])
    files = {**UNIT, "sys/fs/selinux/enforce": "1", "boot/vmlinuz-5.14.0": ""}
    host = probe(tmp_path, {**files, "proc/stat": "btime 99999999999\n"})
    assert (host.selinux, host.program_label) == ("enforcing", "default_t")
    assert (host.needrestart_applies, host.is_reboot_due) == (None, False)
    assert probe(tmp_path, {"proc/stat": "btime 1\n"}).is_reboot_due


def test_ufw_that_accepts_by_default_closes_no_port() -> None:
    assert parse_ufw('DEFAULT_INPUT_POLICY="ACCEPT"\n', "").open_ports == [(1, 65535)]


def test_the_ports_of_firewalld_are_known_only_for_a_simple_zone() -> None:
    assert parse_firewalld(FIREWALLD_ZONE).open_ports == [
        (9090, 9090),
        (80, 80),
        (22, 22),
        (9000, 9100),
    ]
    for zone in (
        FIREWALLD_ZONE.replace(" http ", " our-site "),
        FIREWALLD_ZONE.replace(" eth0", ""),
        FIREWALLD_ZONE.replace("target: default", "target: ACCEPT"),
        f'{FIREWALLD_ZONE}\trule family="ipv4" service name="https" accept\n',
    ):
        assert parse_firewalld(zone).open_ports is None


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
    ("stale_pid", "is_due"), [(os.getpid, True), (lambda: 7, True), (int, False)]
)
def test_a_replaced_library_in_the_supervisor_or_holder_makes_a_reboot_due(
    monkeypatch, stale_pid, is_due
) -> None:
    monkeypatch.setattr(capabilities, "probe_host", HostCapabilities)
    monkeypatch.setattr(
        capabilities, "find_replaced_library", lambda pids: "libc.so.6" * (stale_pid() in pids)
    )
    host = SimpleNamespace(
        services={},
        holder=SimpleNamespace(info=SimpleNamespace(pid=7, missing_limits={})),
        settings=SimpleNamespace(reserved_memory=0),
        sys=SimpleNamespace(ip="127.0.0.1"),
    )
    result = asyncio.run(capabilities.capabilities(host, GetCapabilities(), print))
    assert result.is_reboot_due is is_due
