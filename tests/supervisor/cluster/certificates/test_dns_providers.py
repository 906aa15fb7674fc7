"""Answers to checks by DNS. Name server, resolver and Cloudflare are on loopback; Route 53 is among
the tests of AWS.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import (
    DeniedError,
    FormatError,
    NotFoundError,
    SteadError,
    UnavailableError,
    UsageError,
    with_next,
)
from supervisor.cluster.certificates.dns_providers import visibility
from supervisor.cluster.certificates.dns_providers.challenge_record import (
    challenge_record,
    open_provider,
)
from supervisor.cluster.certificates.dns_providers.table import build_settings, read_key_file
from supervisor.cluster.certificates.dns_providers.visibility import DnsServer, wait_until_visible
from supervisor.model import settings
from tests.support.certificates.fake_cloudflare import (
    TOKEN,
    FakeCloudflare,
    fake_cloudflare,
    refusal,
)
from tests.support.certificates.name_server import KEY_FILE, NameServer, only_name_server
from tests.support.ports import free_port

NAME = "_acme-challenge.www.example.com"
CLOUDFLARE = {"provider": "cloudflare", "token": TOKEN}


@pytest.fixture(autouse=True)
def dns() -> Iterator[tuple[NameServer, str]]:
    with only_name_server() as found:
        yield found


@pytest.fixture
def server(dns: tuple[NameServer, str]) -> NameServer:
    return dns[0]


@pytest.fixture
def api(server: NameServer) -> Iterator[FakeCloudflare]:
    with fake_cloudflare(server.put) as found:
        yield found


def record(
    stored: Mapping[str, Any],
    name: str = NAME,
    *,
    allowed: tuple[str, ...] = (),
    warn: Any = pytest.fail,
) -> Any:
    environ = {"PATH": "/usr/bin:/bin", "STEAD_TOKEN": "of the supervisor"}
    return challenge_record(open_provider(stored, environ, allowed), name, "answer", warn)


def error_of(stored: Mapping[str, Any], name: str = NAME, **more: Any) -> SteadError:
    with pytest.raises(SteadError) as refused, record(stored, name, **more):
        pytest.fail("the authority would look now")
    return refused.value


# --- what an operator types


@pytest.mark.parametrize("text", ["", "secret", 'key "a" { algorithm md5; secret "x"; };'])
def test_a_file_that_is_no_key_is_refused(text: str) -> None:
    with pytest.raises(FormatError):
        read_key_file(text, "ns.example.com")
    for address in ("ns:x", "ns:0", ""):
        with pytest.raises(FormatError):
            read_key_file(KEY_FILE, address)
    assert read_key_file(KEY_FILE, "ns.example.com")["port"] == 53


@pytest.mark.parametrize(
    ("provider", "key"),
    [
        ("exec", ""),
        ("exec:dns.sh", ""),
        ("aws-route53:a/b", ""),
        (f"cloudflare:{TOKEN}", TOKEN),
        ("cloudflare", f"a = {TOKEN}"),
    ],
)
def test_a_malformed_provider_is_refused_without_its_token(provider: str, key: str) -> None:
    with pytest.raises((FormatError, UsageError)) as refused:
        build_settings(provider, key)
    assert TOKEN not in with_next(refused.value)


@pytest.mark.parametrize(
    "stored",
    [
        {"provider": "of a later version"},
        {"provider": "cloudflare"},
        {"server": 1},
        {"provider": []},
    ],
)
def test_settings_that_cannot_be_read_are_an_error(stored: Mapping[str, Any]) -> None:
    with pytest.raises(FormatError):
        open_provider(stored, {}, ())


# --- visibility


def test_the_record_is_visible_before_the_authority_looks(dns: tuple[NameServer, str]) -> None:
    """With settings as they were stored when RFC 2136 was the only provider."""
    server, address = dns
    server.late = 5
    with record(read_key_file(KEY_FILE, address)):
        assert (server.late, server.texts) == (0, {f"{NAME}.": "answer"})
    assert server.texts == {}


def test_a_record_that_stays_invisible_is_an_error_and_is_deleted(
    dns: tuple[NameServer, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    server, address = dns
    monkeypatch.setattr(visibility, "PROPAGATION_TIMEOUT_S", 0.0)
    server.late = 100
    error = error_of(read_key_file(KEY_FILE, address))
    assert ("is still missing on 127.0.0.1" in error.cause, error.next) == (
        True,
        f"dig TXT {NAME} @127.0.0.1",
    )
    assert server.texts == {}


def test_a_server_that_this_host_cannot_reach_only_delays_the_authority(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(visibility, "PROPAGATION_TIMEOUT_S", 0.0)
    asyncio.run(wait_until_visible(NAME, "answer", [DnsServer("127.0.0.1", free_port())]))


# --- RFC 2136


def test_a_name_server_refuses_another_zone_and_a_wrong_key(dns: tuple[NameServer, str]) -> None:
    server, address = dns
    assert "has no zone for _acme-challenge.example.org" in str(
        error_of(build_settings(address, KEY_FILE), "_acme-challenge.example.org")
    )
    assert "did not accept" in str(
        error_of(build_settings(address, KEY_FILE.replace("c2Vj", "d2Vj")))
    )
    assert server.texts == {}


# --- Cloudflare


def test_cloudflare_keeps_other_values_of_the_name(api: FakeCloudflare, server: NameServer) -> None:
    others = api.records["f" * 32] = {"type": "TXT", "name": NAME, "content": '"of another order"'}
    server.late = 2
    with record(build_settings("cloudflare", f"{TOKEN}\n")):
        assert (server.late, [each["content"] for each in api.records.values()]) == (
            0,
            ['"of another order"', '"answer"'],
        )
    assert list(api.records.values()) == [others]


def test_cloudflare_takes_over_the_record_of_an_order_that_was_killed(api: FakeCloudflare) -> None:
    asyncio.run(open_provider(CLOUDFLARE, {}, ()).add(NAME, "answer"))
    with record(CLOUDFLARE):
        assert len(api.records) == 1
    assert api.records == {}


def test_errors_of_cloudflare_say_what_to_do(api: FakeCloudflare) -> None:
    wrong = error_of({**CLOUDFLARE, "token": "w" * 40})
    assert (type(wrong), "Invalid access token" in wrong.cause, "Zone:DNS:Edit" in wrong.next) == (
        DeniedError,
        True,
        True,
    )
    assert "w" * 40 not in with_next(wrong)
    assert type(error_of(CLOUDFLARE, "_acme-challenge.example.org")) is NotFoundError
    for answer in (refusal(429, 971, "Please wait"), (502, b"<html>"), (200, [])):
        api.answers["POST"] = answer
        assert type(error_of(CLOUDFLARE)) is UnavailableError


def test_a_record_that_cannot_be_deleted_is_a_warning(api: FakeCloudflare) -> None:
    warnings: list[str] = []
    with record(CLOUDFLARE, warn=warnings.append):
        api.answers["DELETE"] = refusal(500, 1000, "Internal error")
    assert [f"{NAME} was not deleted" in each for each in warnings] == [True]


# --- a program


def program(folder: Path, text: str = "") -> dict[str, Any]:
    path = folder / "dns"
    path.write_text(f'#!/bin/sh\necho "$* ${{STEAD_TOKEN-}}" >> {folder}/calls\n{text}\n')
    path.chmod(0o755)
    return build_settings(f"exec:{path}", "")


@pytest.mark.parametrize("delegated", [False, True])
def test_a_program_is_called_as_lego_calls_it(
    tmp_path: Path, server: NameServer, *, delegated: bool
) -> None:
    """It gets none of the supervisor's secrets. A CNAME can lead to the zone that it changes."""
    stored, server.late = program(tmp_path), 3
    server.aliases = {f"{NAME}.": "acme.example.com."} if delegated else {}
    server.put("acme.example.com." if delegated else f"{NAME}.", "answer")
    with record(stored, allowed=(stored["program"],)):
        assert server.late == 0
    assert (tmp_path / "calls").read_text().splitlines() == [
        f"present {NAME}. answer ",
        f"cleanup {NAME}. answer ",
    ]


def test_a_program_runs_only_if_the_host_allows_it_and_no_other_user_can_change_it(
    tmp_path: Path,
) -> None:
    stored = program(tmp_path)
    path = stored["program"]
    assert (
        f"stead sup run --allow-dns-program {path}"
        in error_of(stored, allowed=(str(tmp_path),)).next
    )
    for writable in (Path(path), tmp_path):
        writable.chmod(0o777)
        assert "is writable by another user" in error_of(stored, allowed=(path,)).cause
        writable.chmod(0o755)
    Path(path).unlink()
    assert "does not exist on this host" in error_of(stored, allowed=(path,)).cause
    assert not (tmp_path / "calls").exists()


def test_what_a_program_prints_stays_out_of_the_ring(tmp_path: Path) -> None:
    stored = program(tmp_path, "echo its-password; echo its-password >&2; exit 3")
    told = with_next(error_of(stored, allowed=(stored["program"],)))
    assert (
        "exited with code 3" in told,
        f"{stored['program']} present {NAME}. test" in told,
        "its-password" in told,
    ) == (True, True, False)


def test_allowed_programs_are_absolute_paths_and_reach_the_supervisor(tmp_path: Path) -> None:
    made = settings.Settings(root=Root(tmp_path), dns_programs=("/usr/local/bin/dns",))
    assert settings.parse(made.to_arguments()).dns_programs == made.dns_programs
    with pytest.raises(UsageError):
        settings.Settings(root=Root(tmp_path), dns_programs=("dns",))
