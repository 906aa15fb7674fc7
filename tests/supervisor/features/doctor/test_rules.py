"""Tests of `stead doctor`: probes collect facts about the host, and checks turn them into
findings.
"""

from __future__ import annotations

import json
import os
import pwd
import socket
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from msgspec.structs import replace

from hart.ident import Ident
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from steadlib.limits import GIB, MIB
from steadlib.schedules.schedule import Schedule
from supervisor.features.doctor import doctor_probes
from supervisor.features.doctor.cli import doctor, format_finding
from supervisor.features.doctor.rules import (
    CHECKS,
    PORTS,
    Disk,
    Facts,
    FindingLevel,
    KeyFile,
    Port,
    run_checks,
)
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.storage.spec_store import SpecDir
from supervisor.ring.reach import describe_low_reachability
from tests.support.supervisor.real_command import stead
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

NOON = 1_767_268_800.0  # 2026-01-01T12:00:00Z
FREE_PORTS = tuple(
    Port(number=number, protocol=protocol, owner="", is_stead_process=False)
    for number, protocol in PORTS
)
HEALTHY_HOST = Facts(
    now=NOON,
    newest_mtime=NOON - 1,
    is_clock_synchronized=True,
    disks=(Disk(path="/", free_bytes=90 * GIB, free_inodes=1_000_000, read_only=False),),
    nofile=65536,
    nproc=1 << 62,
    kernel=(6, 12),
    has_pidfd=True,
    has_subreaper=True,
    cgroup_version="v2",
    cgroup_writable=True,
    socket_path="/hab/sup/default/control.sock",
    ports=FREE_PORTS,
    key_cache="/hab/cache/keys",
    key_cache_mode=0o700,
    keys=(KeyFile(path="/hab/cache/keys/a-1.sig.key", secret=True, mode=0o400, problem=""),),
    ring_names=("blue",),
    root="/hab",
    root_mode=0o755,
    root_owner="root",
    depot_url="https://depot.test",
    depot_skew_s=0.5,
    installed_version="1.0",
    running_version="1.0",
    holder_pid=7,
    has_systemd=True,
    unit_properties={"KillMode": "process", "Delegate": "yes"},
)


def with_disk(**changes: Any) -> dict[str, Any]:
    return {"disks": (replace(HEALTHY_HOST.disks[0], **changes),)}


def with_busy_port(number: int, protocol: str, **changes: Any) -> dict[str, Any]:
    return {
        "ports": (
            replace(
                Port(number=number, protocol=protocol, owner="nginx (9)", is_stead_process=False),
                **changes,
            ),
        )
    }


def key(**changes: Any) -> dict[str, Any]:
    return {"keys": (replace(HEALTHY_HOST.keys[0], **changes),)}


def test_healthy_host_passes_all_checks() -> None:
    findings = run_checks(HEALTHY_HOST)
    assert {finding.level for finding in findings} == {FindingLevel.OK}
    assert len({finding.check for finding in findings}) >= 12


@pytest.mark.parametrize(
    ("changes", "check", "level", "text"),
    [
        ({"now": 0.0, "newest_mtime": None}, "clock", FindingLevel.BAD, "is implausible"),
        ({"now": 1e300, "newest_mtime": None}, "clock", FindingLevel.BAD, "is implausible"),
        ({"newest_mtime": NOON + 4000}, "clock", FindingLevel.BAD, "set back"),
        ({"is_clock_synchronized": False}, "clock", FindingLevel.WARN, "not synchronized"),
        (
            {"is_clock_synchronized": None},
            "clock",
            FindingLevel.OK,
            "synchronization status unknown",
        ),
        (with_disk(free_bytes=500 * MIB), "disk", FindingLevel.WARN, "500 MiB free"),
        (
            {"ring_limits": (("web.default has 950 members", "refused", "stead svc load"),)},
            "ring",
            FindingLevel.WARN,
            "950 members",
        ),
        (
            {"isolation_warning": describe_low_reachability({"alive": 1, "suspect": 1, "dead": 1})},
            "ring",
            FindingLevel.WARN,
            "can reach only 1 of 3 hosts",
        ),
        (with_disk(free_bytes=MIB), "disk", FindingLevel.BAD, "1 MiB free"),
        (with_disk(free_inodes=10_000), "disk", FindingLevel.WARN, "10000 inodes"),
        (with_disk(free_inodes=5), "disk", FindingLevel.BAD, "5 inodes"),
        (
            {"missing_time_zones": ("nightly: US/Pacific",)},
            "time zones",
            FindingLevel.BAD,
            "some time zones are not installed",
        ),
        (
            {"missing_time_zones": ("nightly: US/Pacific",), "has_time_zone_data": False},
            "time zones",
            FindingLevel.BAD,
            "only UTC is available",
        ),
        (
            {"services_running_as_root": (("web", "as root: user hab does not exist"),)},
            "users",
            FindingLevel.BAD,
            "web runs as root",
        ),
        (
            {"services_running_as_root": (("web", "as root: no hab"), ("api", "as root: no hab"))},
            "users",
            FindingLevel.BAD,
            "web, api run as root: no hab",
        ),
        (
            {
                "services_running_as_root": (("web", "as root, not as hab"),),
                "runs_services_as_own_user": True,
            },
            "users",
            FindingLevel.WARN,
            "web runs as root",
        ),
        (
            {"ring_address": "127.0.0.1:9638"},
            "ring",
            FindingLevel.BAD,
            "which other hosts cannot use",
        ),
        (
            {"ring_address": "[fe80::1]:9638"},
            "ring",
            FindingLevel.BAD,
            "which other hosts cannot use",
        ),
        ({"ring_address": "[::1]:9638"}, "ring", FindingLevel.BAD, "which other hosts cannot use"),
        ({"ring_address": "10.0.0.1:9638"}, "ring", FindingLevel.OK, "a key for blue"),
        (
            {"inaccessible_directories": ("/srv", "/srv/hab/pkgs")},
            "root",
            FindingLevel.WARN,
            "only root can access /srv, /srv/hab/pkgs",
        ),
        (
            {"inaccessible_directories": ("/srv",), "runs_services_as_own_user": True},
            "root",
            FindingLevel.OK,
            "/hab",
        ),
        (with_disk(free_inodes=None), "disk", FindingLevel.OK, "free"),
        (with_disk(read_only=True), "disk", FindingLevel.BAD, "read-only"),
        ({"nofile": 256}, "open files", FindingLevel.WARN, "256"),
        ({"nproc": 100}, "processes", FindingLevel.WARN, "100"),
        ({"has_pidfd": False}, "kernel", FindingLevel.BAD, "does not support pidfd"),
        ({"has_subreaper": False}, "kernel", FindingLevel.BAD, "does not support subreapers"),
        ({"kernel": (5, 10)}, "kernel", FindingLevel.OK, "signaled by ID"),
        ({"cgroup_version": ""}, "cgroups", FindingLevel.WARN, "not mounted"),
        (
            {"cgroup_writable": False},
            "cgroups",
            FindingLevel.WARN,
            "no permission to create child cgroups",
        ),
        ({"socket_path": "/" + "a" * 120}, "socket", FindingLevel.WARN, "121 bytes"),
        # Port 9631 is the HTTP gateway's. Port 9638 is for gossip, which a cluster (ring) requires.
        (with_busy_port(9631, "tcp"), "port", FindingLevel.WARN, "9631/tcp is in use: nginx (9)"),
        (with_busy_port(9638, "udp"), "port", FindingLevel.BAD, "9638/udp is in use"),
        (
            with_busy_port(9638, "tcp", owner="?"),
            "port",
            FindingLevel.BAD,
            "no permission to inspect it",
        ),
        (
            {**with_busy_port(9638, "tcp"), "ring_names": ()},
            "port",
            FindingLevel.WARN,
            "9638/tcp is in use",
        ),
        (
            with_busy_port(9638, "tcp", is_stead_process=True),
            "port",
            FindingLevel.OK,
            "is used by nginx (9)",
        ),
        ({"key_cache_mode": None}, "keys", FindingLevel.WARN, "does not exist"),
        ({"key_cache_mode": 0o777}, "keys", FindingLevel.BAD, "writable by other users"),
        ({"keys_problem": "permission denied"}, "keys", FindingLevel.BAD, "permission denied"),
        (key(mode=0o440), "keys", FindingLevel.BAD, "readable by other users"),
        (key(mode=0o444, secret=False), "keys", FindingLevel.OK, "1 in"),
        (key(problem="has no header"), "keys", FindingLevel.BAD, "has no header"),
        ({"ring_names": ()}, "ring", FindingLevel.OK, "standalone"),
        ({"ring_names": ("a", "b")}, "ring", FindingLevel.BAD, "several rings: a, b"),
        ({"ring_names": ("a", "b"), "selected_ring": "b"}, "ring", FindingLevel.OK, "a key for b"),
        ({"selected_ring": "green"}, "ring", FindingLevel.BAD, "no key for that ring"),
        ({"ca_file": "/ca.pem", "ca_problem": "no such file"}, "tls", FindingLevel.BAD, "/ca.pem"),
        ({"root_mode": None}, "root", FindingLevel.WARN, "does not exist yet"),
        ({"root_mode": 0o777}, "root", FindingLevel.BAD, "world-writable"),
        ({"root_writable": False}, "root", FindingLevel.WARN, "belongs to root"),
        ({"depot_url": ""}, "depot", FindingLevel.OK, "none is configured"),
        (
            {"services_on_public_depot": ("web",)},
            "depot",
            FindingLevel.WARN,
            "web: updates come from Habitat's public depot",
        ),
        ({"depot_problem": "refused"}, "depot", FindingLevel.BAD, "refused"),
        ({"depot_skew_s": None}, "depot", FindingLevel.OK, "is reachable"),
        ({"depot_skew_s": 90.0}, "depot", FindingLevel.WARN, "1 min 30 s ahead of this host's"),
        ({"depot_skew_s": -7200.0}, "depot", FindingLevel.BAD, "2 h behind this host's"),
        ({"running_version": ""}, "supervisor", FindingLevel.WARN, "not running"),
        (
            {"running_version": "", "other_running_roots": ("/srv/stead",)},
            "root",
            FindingLevel.WARN,
            "a supervisor is running with root /srv/stead",
        ),
        (
            {"running_version": "", "other_running_roots": ("/srv/stead",)},
            "supervisor",
            FindingLevel.WARN,
            "not running with root /hab",
        ),
        (
            {
                **with_busy_port(9631, "tcp", owner="supervisor.run (9)"),
                "other_running_roots": ("/srv",),
            },
            "port",
            FindingLevel.OK,
            "is used by supervisor.run (9)",
        ),
        (
            {"running_version": "0.9"},
            "supervisor",
            FindingLevel.WARN,
            "version 0.9 is running, but 1.0 is installed",
        ),
        (
            {"running_version": "", "supervisor_problem": "said nothing for 30 s"},
            "supervisor",
            FindingLevel.BAD,
            "said nothing",
        ),
        ({"spec_errors": ("web: is not TOML",)}, "spec", FindingLevel.BAD, "web: is not TOML"),
        (
            {"certificate_problems": (("a.example.com", "ends soon", "next"),)},
            "certificates",
            FindingLevel.WARN,
            "a.example.com ends soon",
        ),
        (
            {"unit_properties": {"KillMode": "control-group", "Delegate": "yes"}},
            "systemd",
            FindingLevel.BAD,
            "KillMode=control-group",
        ),
        (
            {"unit_properties": {"KillMode": "process", "Delegate": "no"}},
            "systemd",
            FindingLevel.WARN,
            "does not set Delegate",
        ),
    ],
)
def test_each_condition_produces_its_finding(
    changes: dict[str, Any], check: str, level: FindingLevel, text: str
) -> None:
    findings = [
        finding
        for finding in run_checks(replace(HEALTHY_HOST, **changes))
        if finding.check == check and text in finding.description
    ]
    assert [finding.level for finding in findings] == [level]
    if level is FindingLevel.BAD:
        assert all(finding.impact and finding.fix for finding in findings)


def test_unknown_facts_are_not_failures() -> None:
    """A probe that lacks permission must not cause a false alarm."""
    levels = {
        finding.check: finding.level
        for finding in run_checks(Facts(now=NOON, key_cache="/k", root="/r"))
    }
    assert FindingLevel.BAD not in levels.values()
    assert len(CHECKS) == 16


def test_probes_collect_facts_without_modifying_the_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    root = Root(tmp_path / "root")
    cache = KeyCache.choose(root, {})
    secret = generate_signing_pair("acme", "20260101000000")
    cache.store_pair(secret)
    (cache.path / "acme-20260101000000.sig.key").chmod(0o644)
    before = sorted(root.path.rglob("*"))
    facts = doctor_probes.collect_facts(
        root, {"STEAD_DEPOT_URL": "http://127.0.0.1:1", "SSL_CERT_FILE": str(tmp_path / "none.pem")}
    )
    assert sorted(root.path.rglob("*")) == before
    assert facts.nofile is not None
    assert facts.nofile > 0
    assert facts.has_pidfd is True
    assert facts.has_subreaper is True
    assert facts.running_version == ""  # No supervisor is running.
    assert facts.kernel >= (4, 0)
    assert facts.disks
    assert facts.disks[0].free_bytes > 0
    assert facts.depot_problem
    assert facts.ca_problem
    descriptions = [
        finding.description
        for finding in run_checks(facts)
        if finding.level is FindingLevel.BAD and finding.check == "keys"
    ]
    assert any("acme-20260101000000.sig.key" in description for description in descriptions)


def test_inode_shortage_suggests_checking_inodes() -> None:
    """Removing large packages would not help, because there is enough free space."""
    (disk_finding,) = [
        finding
        for finding in run_checks(replace(HEALTHY_HOST, **with_disk(free_inodes=5)))
        if finding.check == "disk"
    ]
    assert disk_finding.fix.startswith("df -i /")


def test_missing_inodes_are_not_blamed_for_another_full_disk() -> None:
    disks = (
        replace(HEALTHY_HOST.disks[0], free_inodes=5),
        replace(HEALTHY_HOST.disks[0], free_bytes=1),
    )
    findings = [
        item for item in run_checks(replace(HEALTHY_HOST, disks=disks)) if item.check == "disk"
    ]
    assert ["without free inodes" in str(finding) for finding in findings] == [True, False]


def test_supervisor_under_another_root_suggests_setting_stead_root(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """Suggesting `stead sup run` would start a second supervisor."""
    monkeypatch.setattr(doctor_probes, "find_running_roots", lambda: ["/srv/stead"])
    monkeypatch.setattr(doctor_probes, "DEFAULT_ROOT", tmp_path)
    findings = run_checks(doctor_probes.collect_facts(Root(tmp_path), {}))
    assert findings[0].fix == "export STEAD_ROOT=/srv/stead"
    assert "stead sup run" not in [finding.fix for finding in findings]
    assert (
        doctor_probes.collect_facts(
            Root(tmp_path), {"STEAD_ROOT": str(tmp_path)}
        ).other_running_roots
        == ()
    )


def test_description_is_wrapped_but_the_fix_command_is_not() -> None:
    findings = run_checks(
        replace(HEALTHY_HOST, inaccessible_directories=("/srv/" + "a" * 40, "/srv/" + "b" * 40))
    )
    (root,) = [finding for finding in findings if finding.check == "root"]
    lines = format_finding(root, 60)
    assert max(map(len, lines[:-1])) <= 60
    assert lines[-1].strip() == f"fix: {root.fix}"
    assert len(format_finding(root, None)) == 3  # Unwrapped: description, impact and fix.


def test_directories_that_services_cannot_enter_are_found(tmp_path: Path) -> None:
    """The probe checks the root, its parents and its subdirectories."""
    root = Root(tmp_path / "closed" / "root")
    root.pkgs.mkdir(parents=True)
    (tmp_path / "closed").chmod(0o700)
    root.pkgs.chmod(0o750)
    assert {str(tmp_path / "closed"), str(root.pkgs)} <= set(
        doctor_probes.find_inaccessible_directories(root)
    )
    assert str(root.path) not in set(doctor_probes.find_inaccessible_directories(root))


def test_missing_time_zones_of_scheduled_jobs_are_detected(tmp_path: Path) -> None:
    """Distributions package legacy zone names separately, and small containers have no zones."""
    root = Root(tmp_path / "root")
    specs = SpecDir(root.sup / "specs")
    for name, zone in (("ends", "Mars/Olympus"), ("works", "UTC")):
        specs.write(
            ServiceSpec(
                ident=Ident("acme", name), schedule=Schedule(cron="0 3 * * *", time_zone=zone)
            )
        )
    facts = doctor_probes.add_time_zones(Facts(now=0), root)
    assert facts.missing_time_zones == ("ends: Mars/Olympus",)
    assert (
        doctor_probes.add_time_zones(Facts(now=0), Root(tmp_path / "none")).missing_time_zones == ()
    )


def test_owner_of_a_listening_port_is_identified() -> None:
    with socket.socket() as listening:
        listening.bind(("127.0.0.1", 0))
        listening.listen(1)
        key = (listening.getsockname()[1], "tcp")
        inode = dict(doctor_probes.list_listening_sockets())[key]
        assert doctor_probes.find_socket_owners({inode}) == {inode: os.getpid()}
    assert doctor_probes.describe_process(os.getpid()) != "?"


@pytest.mark.parametrize(
    ("cmdline", "expected"),
    [
        (b"/usr/sbin/nginx\0-g\0daemon off;\0", "nginx daemon off;"),
        (b"/opt/bin/python3\0-P\0-m\0supervisor.run\0--root=/hab\0", "supervisor.run"),
        (b"/opt/bin/python3\0/opt/bin/stead\0depot\0serve\0", "stead depot"),
        (b"python3\0", "python3"),
        (b"", "?"),
    ],
)
def test_command_line_is_shortened_to_a_recognizable_name(cmdline: bytes, expected: str) -> None:
    assert doctor_probes.shorten_command(cmdline) == expected


def test_doctor_prints_json_or_text_and_exits_with_12_on_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("STEAD_DEPOT_URL", "HAB_BLDR_URL", "SSL_CERT_FILE", "STEAD_RING"):
        monkeypatch.delenv(name, raising=False)
    root = tmp_path / "root"
    root.mkdir(mode=0o755)
    root.chmod(0o777)
    json_result = CliRunner().invoke(doctor, ["--root", str(root), "--json"], standalone_mode=False)
    assert json_result.return_value == 12
    assert {"check": "root", "level": "bad"}.items() <= next(
        row for row in json.loads(json_result.stdout) if row["check"] == "root"
    ).items()
    text_result = CliRunner().invoke(doctor, ["--root", str(root), "-q"], standalone_mode=False)
    assert f"fix: chmod o-w {root}" in text_result.stdout
    assert "\nok " not in text_result.stdout


@pytest.mark.slow
def test_doctor_lists_services_that_run_as_root_because_their_user_is_missing(
    tmp_path: Path,
) -> None:
    """The finding comes from the running supervisor and matches the notice in `svc status`."""
    root = Root(tmp_path / "root")
    install_package(root, "t/web/1.0/20260101000000")
    with run_supervisor(root, "--verify-period=0") as host:
        loaded = stead(root, "svc", "load", "t/web", "--wait", "30").stderr.splitlines()
        notice = host.service_status("web")["notice"]
        findings = json.loads(stead(root, "doctor", "--json").stdout)
        descriptions = [finding["what"] for finding in findings if finding["check"] == "users"]
        assert bool(notice) == (os.geteuid() == 0 and not has_user("hab"))
        if notice:
            assert descriptions == [f"web {notice.partition('; create it')[0]}"]
            assert loaded[0] == f"warning: web {notice}", "the warning must come first"
            assert notice.endswith("create it: useradd --system --user-group hab")
        else:
            assert descriptions == []


def has_user(name: str) -> bool:
    return name in {entry.pw_name for entry in pwd.getpwall()}


def test_a_depot_from_the_host_bundle_is_recognized() -> None:
    line = b"python3\0-P\0-c\0import stead; stead.main()\0/usr/bin/stead\0depot\0serve\0"
    assert doctor_probes.shorten_command(line) == "stead depot"
