"""Tests for running commands on another host with `stead --on HOST`, using real supervisors.

A request travels through the local supervisor or through a gateway (a supervisor's HTTP API).
`fleet` has the local host h1 and the remote host h2, which runs the service `web`.

Exit codes: 2 is a usage error, 5 not found, 6 a conflict, 7 unavailable, 8 denied, and 12 a failed
check. `svc run-once` uses 124 for a timeout and 125 for its own errors.
"""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import stead
from steadlib.errors import SteadError
from tests.support.gateway.remote_control import Fleet, fleet, two_hosts
from tests.support.ring.queries import get_ring_status, read_journal_entries

__all__ = ["fleet"]  # Fixtures.

pytestmark = pytest.mark.slow


TSIG = Path(__file__).with_name("features") / "certificates" / "tsig.conf"
NO_ROLLOUT = (5, "no rollout has been started")
OK = 0
VIEW, OPERATE, ADMINISTER = ROLES = "view", "operate", "administer"
# Each command maps to (arguments, minimum role, (expected exit code, expected output)). The
# commands run in this order, and later ones depend on earlier ones.
COMMANDS: dict[str, tuple[str, str, tuple[int, str]]] = {
    "svc status": ("", VIEW, (OK, "web")),
    "svc logs": ("web --json", VIEW, (OK, '"text": "hello from first"')),
    "svc restart": ("web", OPERATE, (OK, "ready")),
    "svc stop": ("web", OPERATE, (OK, "down")),
    "svc start": ("web", OPERATE, (OK, "ready")),
    "svc load": ("t/web --name web-b --wait 20", ADMINISTER, (OK, "web-b: ready")),
    "svc unload": ("web-b", ADMINISTER, (OK, "web-b: down")),
    "svc run-once": ("t/web --name once --timeout 0.5", ADMINISTER, (124, "once: timed out")),
    "why": ("web", VIEW, (OK, "now: ready")),
    "metrics": ("web --json", VIEW, (OK, '"of": "web.default"')),
    "verify": ("", OPERATE, (OK, "no drift")),
    "doctor": ("--quiet", VIEW, (12, "errors")),
    "export": ("", ADMINISTER, (OK, '[service.web]\nident = "t/web/1.0/')),
    "apply": ("- --dry-run", ADMINISTER, (OK, "web is not in the file: unchanged")),
    "sup status": ("", VIEW, (OK, "h2\n")),
    "fleet status": ("", VIEW, (5, "has no fleet file")),
    "fleet releases": ("", VIEW, (5, "has no fleet file")),
    "fleet backup": ("", ADMINISTER, (5, "has no backups")),
    "fleet restore": ("--yes", ADMINISTER, (5, "has no backups")),
    "svc accept-data": ("web", ADMINISTER, (6, "web")),
    "sup token create": ("--name bob", ADMINISTER, (OK, "bob has the view role")),
    "sup token list": ("", ADMINISTER, (OK, "ann-view")),
    "sup token revoke": ("x", ADMINISTER, (5, "does not exist")),
    "ring status": ("", VIEW, (OK, "2 alive")),
    "ring members": ("", VIEW, (OK, "this member")),
    "ring records": ("", VIEW, (OK, "service/web.default")),
    "ring join": ("127.0.0.1:1 --wait 0.1", ADMINISTER, (7, "no member responded")),
    "ring depart": ("nowhere", ADMINISTER, (5, "member nowhere is not known")),
    "ring expel": ("nowhere", ADMINISTER, (5, "member nowhere is not known")),
    "ring conflicts": ("--json", VIEW, (OK, "[]")),
    "ring resolve": ("abcd --keep current", ADMINISTER, (5, "conflict abcd")),
    "ring operators": ("--json", VIEW, (OK, '"locked": false')),
    "ring permit": ("web.default", ADMINISTER, (OK, "may run web.default")),
    "ring unlock": ("", VIEW, (OK, "is not locked")),
    "ring token create": ("", ADMINISTER, (OK, "join")),
    "ring token list": ("", ADMINISTER, (OK, "can be used")),
    "ring token revoke": ("x", ADMINISTER, (5, "x")),
    "ring join-rules apply": ("/dev/null", ADMINISTER, (OK, "has no join rules")),
    "ring join-rules show": ("", VIEW, (OK, "no join rules")),
    "config apply": ("web.default", OPERATE, (OK, "applied on 1 of 1 hosts")),
    "config show": ("web.default", VIEW, (OK, 'word = "second"')),
    "config history": ("web.default", VIEW, (OK, "ann-operate@")),
    "config diff": (
        "web.default 1 2",
        VIEW,
        (5, "configuration 2 of web.default is not in the history"),
    ),
    "config revert": ("web.default 1", OPERATE, (OK, "nothing to change")),
    "config secret-readers": ("web.default", ADMINISTER, (OK, "stores no secrets for web.default")),
    "certificate authority": (
        "web.default none",
        ADMINISTER,
        (OK, "removed the certificate authority"),
    ),
    "certificate dns": (
        f"web.default ns --key {TSIG}",
        ADMINISTER,
        (2, "specify which hosts can read it"),
    ),
    "certificate root": ("web.default", VIEW, (5, "is not the internal CA")),
    "certificate add": (
        "web.default www.example.com",
        ADMINISTER,
        (5, "is not configured, so no host can request"),
    ),
    "certificate hosts": ("web.default www.example.com", ADMINISTER, (OK, "all")),
    "certificate list": ("", VIEW, (OK, "no group has certificates")),
    "certificate renew": (
        "web.default www.example.com",
        OPERATE,
        (5, "is not configured, so no host can request"),
    ),
    "certificate remove": (
        "web.default www.example.com",
        ADMINISTER,
        (5, "does not exist in web.default"),
    ),
    "file upload": (
        "web.default /etc/hostname",
        OPERATE,
        (OK, "hostname of web.default is version 1"),
    ),
    "file list": ("web.default", VIEW, (OK, "ann-operate@")),
    "file remove": ("web.default hostname", OPERATE, (OK, "removed hostname from web.default")),
    "rollout status": ("", VIEW, (OK, "no rollout yet")),
    "rollout start": ("web.default --release t/web/1.0", OPERATE, (7, "no other depot")),
    "simulate": ("web.default --release t/web/1.0", VIEW, (7, "no other depot")),
    "rollout freeze": ("web.default", OPERATE, (OK, "is frozen by ann-operate")),
    "rollout unfreeze": ("web.default", OPERATE, (OK, "are no longer frozen")),
    "rollout history": ("web.default", VIEW, NO_ROLLOUT),
    **{
        f"rollout {verb}": ("web.default", OPERATE, NO_ROLLOUT)
        for verb in ("pause", "resume", "abort", "retry", "rollback")
    },
    "rollout skip": ("web.default h2", OPERATE, NO_ROLLOUT),
    "rollout restore": ("--at 0s --yes", OPERATE, (OK, "nothing to change")),
    "lease electorate": ("web.default h2", ADMINISTER, (OK, "electorate  1")),
    "lease status": ("", VIEW, (OK, "web.default")),
    "lease pin": ("web.default h2", OPERATE, (OK, "pin ")),
    "lease promote": ("web.default h2", OPERATE, (6, "already")),
    "lease step-down": ("web.default", OPERATE, (6, "is pinned to")),
    "lease recover": ("web.default --yes", ADMINISTER, (OK, "quorum")),
    "pipeline show": ("t/web", VIEW, (OK, "1.0/20260101000000")),
    "events": ("web --kind command", VIEW, (OK, "stead svc restart web")),
    "incident silence": ("web --for 1h", OPERATE, (OK, "for group=web until")),
    "incident list": ("", VIEW, (OK, "by ann-operate@h2")),
    "incident unsilence": ("x", OPERATE, (5, "does not identify an active silence")),
    "incident rules": ("--group-wait 20s", ADMINISTER, (OK, "20s")),
    "sup term": ("", ADMINISTER, (OK, "stopped web")),
}


def test_every_remote_command_requires_its_minimum_role(tmp_path: Path) -> None:
    # `ring lock` needs a key, and is tested in ring/lock/test_real_hosts.py.
    assert {*COMMANDS, "ring lock"} == {
        verb for verb, entry in stead.VERBS.items() if "scope" in entry and not entry.get("hidden")
    }
    with two_hosts(tmp_path) as fleet:
        assert [problem for verb in COMMANDS for problem in check_command(fleet, verb)] == []
        # The last command, `sup term`, has shut down h2.
        assert fleet.remote.process.wait(timeout=60) == 0


def check_command(fleet: Fleet, verb: str) -> Iterator[str]:
    """Run a command with its minimum role and the next lower one, and yield unexpected results."""
    arguments, minimum_role, (code, expected_text) = COMMANDS[verb]
    argv = ("--on", "h2", *verb.split(), *arguments.split())
    if minimum_role != VIEW:
        lower_role = ROLES[ROLES.index(minimum_role) - 1]
        refused = fleet.run(*argv, role=lower_role)
        if (refused.returncode, f"has the role {lower_role}" in refused.stderr) != (
            125 if verb == "svc run-once" else 8,
            True,
        ):
            yield f"{verb}, as {lower_role}: {refused.returncode}: {refused.stderr}"
    result = fleet.run(
        *argv, role=minimum_role, stdin='word = "second"' if verb == "config apply" else ""
    )
    if result.returncode != code or expected_text not in result.stdout + result.stderr:
        yield f"{verb}: {result.returncode}: {result.stdout + result.stderr}"


@pytest.mark.parametrize("verb", COMMANDS)
def test_command_requires_token_and_encrypted_connection(
    verb: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = [*verb.split(), *COMMANDS[verb][0].split()]
    for token, target, cause in (
        ("", "web-1", "STEAD_SUP_TOKEN is not set"),
        ("x", "http://192.0.2.1:9631", "is not encrypted"),
    ):
        monkeypatch.setenv("STEAD_SUP_TOKEN", token)
        monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO()))
        with pytest.raises((SteadError, SystemExit)) as raised:
            stead.run(["--on", target, *argv])
        assert cause in f"{raised.value} {capsys.readouterr().err}"


def test_any_gateway_works_without_local_supervisor(fleet: Fleet) -> None:
    """Chef Habitat's --remote-sup option also selects the target host."""
    gateway_env = {"STEAD_ROOT": "/nonexistent", "STEAD_SUP_URL": fleet.url(fleet.local)}
    assert (
        "web" in fleet.run("svc", "status", "--remote-sup", fleet.remote_id, **gateway_env).stdout
    )
    direct = fleet.run("--on", fleet.url(fleet.remote), "svc", "status", STEAD_ROOT="/nonexistent")
    assert "web" in direct.stdout, direct.stderr


def test_on_all_queries_every_host(fleet: Fleet) -> None:
    table = fleet.run("--on", "all", "svc", "status", COLUMNS="120")
    assert [line.split()[:3] for line in table.stdout.splitlines()[:2]] == [
        ["service", "state", "host"],
        ["web", "ready", "h2"],
    ]
    result = fleet.run("--on", "all", "svc", "status", "--json")
    assert not result.stderr, result.stderr
    services_by_member = {
        row["member"]: [entry["service"] for entry in row["result"]]
        for row in json.loads(result.stdout)
    }
    assert (result.returncode, services_by_member) == (
        0,
        {fleet.remote_id: ["web"], get_ring_status(fleet.local)["member"]: []},
    )


@pytest.mark.parametrize(
    ("argv", "environ", "code", "text"),
    [
        (("--on", "nowhere", "svc", "status"), {}, 5, "member nowhere is not known"),
        (("--on", "all", "pkg", "list"), {}, 2, "is not a per-host command"),
        (("--on", "web-1", "pkg", "list"), {}, 2, "only runs locally"),
        (
            ("--on", "web-1", "svc", "status"),
            {"STEAD_SUP_TOKEN": ""},
            8,
            "STEAD_SUP_TOKEN is not set",
        ),
        (
            ("--on", "web-1", "svc", "status"),
            {"STEAD_SUP_TOKEN": "stead-sup_x"},
            8,
            "is unknown to this ring",
        ),
        (
            ("--on", "web-1", "svc", "status"),
            {"STEAD_ROOT": "/nonexistent"},
            7,
            "no local supervisor is running",
        ),
        (
            ("svc", "status"),
            {"STEAD_ROOT": "/nonexistent", "STEAD_SUP_URL": "https://web-1"},
            7,
            "specify a host with stead --on HOST",
        ),
    ],
)
def test_invalid_remote_command_reports_reason(
    fleet: Fleet, argv: tuple[str, ...], environ: dict[str, str], code: int, text: str
) -> None:
    result = fleet.run(*argv, **environ)
    assert (result.returncode, text in result.stderr) == (code, True), result.stderr


def test_a_token_cannot_make_another_host_a_reader_of_secrets(tmp_path: Path) -> None:
    """Every host can create a token for itself, so readers are added only by a local command."""
    rules = tmp_path / "rules.toml"
    rules.write_text('[[host]]\naccount = "123456789012"\nrole = "web"\n')
    authority = (
        "certificate",
        "authority",
        "web.default",
        "https://ca.example.com/dir",
        "--agree-tos",
    )
    with two_hosts(tmp_path) as fleet:
        assert fleet.run("--on", "h2", *authority, "--for=h2").returncode == 0
        for argv in (
            ("config", "secret-readers", "web.default", "--add=h1"),
            ("config", "secret-readers", "web.default", f"--rules={rules}"),
            (*authority, "--for=h1,h2"),
        ):
            refused = fleet.run("--on", "h2", *argv)
            assert (refused.returncode, "from another host" in refused.stderr) == (8, True), (
                refused.stderr
            )
        assert fleet.run("--on", "h2", *authority).returncode == 0
        (row,) = json.loads(
            fleet.run("--on", "h2", "config", "secret-readers", "web.default", "--json").stdout
        )["rows"]
        assert [reader.split()[0] for reader in row["hosts"]] == ["h2"]


def test_the_journal_names_the_operator(fleet: Fleet) -> None:
    fleet.run("--on", fleet.remote_id, "svc", "restart", "web", role="operate")
    reasons = [
        line["because"] for line in read_journal_entries(fleet.remote) if line["kind"] == "remote"
    ]
    assert reasons[-2:] == ["restart, by ann-operate", "restart, by ann-operate: done"]
