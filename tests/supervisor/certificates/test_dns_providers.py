"""Tests for the providers that publish ACME DNS-01 challenge records.

The DNS server and Cloudflare are fakes on loopback. The AWS tests cover Route 53.
`server.late` counts down the TXT queries that still get an empty response. An error's `next` is its
suggested fix, and `with_next` returns the message including that fix.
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
from supervisor.certificates.dns_providers import visibility
from supervisor.certificates.dns_providers.challenge_record import (
    challenge_record,
    open_provider,
)
from supervisor.certificates.dns_providers.table import build_settings, read_key_file
from supervisor.certificates.dns_providers.visibility import DnsServer, wait_until_visible
from supervisor.model import settings
from tests.support.certificates.fake_cloudflare import (
    TOKEN,
    FakeCloudflare,
    build_error,
    fake_cloudflare,
)
from tests.support.certificates.name_server import KEY_FILE, NameServer, isolated_dns
from tests.support.ports import free_port

NAME = "_acme-challenge.www.example.com"
CLOUDFLARE = {"provider": "cloudflare", "token": TOKEN}


@pytest.fixture(autouse=True)
def dns() -> Iterator[tuple[NameServer, str]]:
    with isolated_dns() as fake:
        yield fake


@pytest.fixture
def server(dns: tuple[NameServer, str]) -> NameServer:
    return dns[0]


@pytest.fixture
def api(server: NameServer) -> Iterator[FakeCloudflare]:
    with fake_cloudflare(server.put) as fake:
        yield fake


def publish_challenge(
    provider_settings: Mapping[str, Any],
    name: str = NAME,
    *,
    allowed: tuple[str, ...] = (),
    warn: Any = pytest.fail,
) -> Any:
    environ = {"PATH": "/usr/bin:/bin", "STEAD_TOKEN": "of the supervisor"}
    return challenge_record(
        open_provider(provider_settings, environ, allowed), name, "answer", warn
    )


def capture_error(
    provider_settings: Mapping[str, Any], name: str = NAME, **options: Any
) -> SteadError:
    with pytest.raises(SteadError) as caught, publish_challenge(provider_settings, name, **options):
        pytest.fail("publishing the record should have failed")
    return caught.value


# --- provider settings


@pytest.mark.parametrize("text", ["", "secret", 'key "a" { algorithm md5; secret "x"; };'])
def test_invalid_key_file_or_server_address_is_rejected(text: str) -> None:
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
def test_malformed_provider_is_rejected_without_revealing_the_token(
    provider: str, key: str
) -> None:
    with pytest.raises((FormatError, UsageError)) as caught:
        build_settings(provider, key)
    assert TOKEN not in with_next(caught.value)


@pytest.mark.parametrize(
    "provider_settings",
    [
        {"provider": "of a later version"},
        {"provider": "cloudflare"},
        {"server": 1},
        {"provider": []},
    ],
)
def test_settings_that_cannot_be_read_are_an_error(provider_settings: Mapping[str, Any]) -> None:
    with pytest.raises(FormatError):
        open_provider(provider_settings, environ={}, allowed_programs=())


# --- visibility


def test_publishing_waits_until_the_record_is_visible(dns: tuple[NameServer, str]) -> None:
    """The settings use the legacy format from when RFC 2136 was the only provider."""
    server, address = dns
    server.late = 5
    with publish_challenge(read_key_file(KEY_FILE, address)):
        assert (server.late, server.texts) == (0, {f"{NAME}.": "answer"})
    assert server.texts == {}


def test_a_record_that_stays_invisible_is_an_error_and_is_deleted(
    dns: tuple[NameServer, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    server, address = dns
    monkeypatch.setattr(visibility, "PROPAGATION_TIMEOUT_S", 0.0)
    server.late = 100
    error = capture_error(read_key_file(KEY_FILE, address))
    assert "is still missing on 127.0.0.1" in error.cause
    assert error.next == f"dig TXT {NAME} @127.0.0.1"
    assert server.texts == {}


def test_unreachable_name_server_only_delays_validation(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(visibility, "PROPAGATION_TIMEOUT_S", 0.0)
    asyncio.run(wait_until_visible(NAME, "answer", [DnsServer("127.0.0.1", free_port())]))


# --- RFC 2136


def test_a_name_server_refuses_another_zone_and_a_wrong_key(dns: tuple[NameServer, str]) -> None:
    server, address = dns
    assert "has no zone for _acme-challenge.example.org" in str(
        capture_error(build_settings(address, KEY_FILE), "_acme-challenge.example.org")
    )
    assert "did not accept" in str(
        capture_error(build_settings(address, KEY_FILE.replace("c2Vj", "d2Vj")))
    )
    assert server.texts == {}


# --- Cloudflare


def test_cloudflare_keeps_other_values_of_the_name(api: FakeCloudflare, server: NameServer) -> None:
    other_record = api.records["f" * 32] = {
        "type": "TXT",
        "name": NAME,
        "content": '"of another order"',
    }
    server.late = 2
    with publish_challenge(build_settings("cloudflare", f"{TOKEN}\n")):
        assert (server.late, [entry["content"] for entry in api.records.values()]) == (
            0,
            ['"of another order"', '"answer"'],
        )
    assert list(api.records.values()) == [other_record]


def test_cloudflare_takes_over_the_record_of_an_order_that_was_killed(api: FakeCloudflare) -> None:
    asyncio.run(open_provider(CLOUDFLARE, environ={}, allowed_programs=()).add(NAME, "answer"))
    with publish_challenge(CLOUDFLARE):
        assert len(api.records) == 1
    assert api.records == {}


def test_cloudflare_errors_are_classified(api: FakeCloudflare) -> None:
    error = capture_error({**CLOUDFLARE, "token": "w" * 40})
    assert type(error) is DeniedError
    assert "Invalid access token" in error.cause
    assert "Zone:DNS:Edit" in error.next
    assert "w" * 40 not in with_next(error)
    assert type(capture_error(CLOUDFLARE, "_acme-challenge.example.org")) is NotFoundError
    for response in (build_error(429, 971, "Please wait"), (502, b"<html>"), (200, [])):
        api.answers["POST"] = response
        assert type(capture_error(CLOUDFLARE)) is UnavailableError


def test_a_record_that_cannot_be_deleted_is_a_warning(api: FakeCloudflare) -> None:
    warnings: list[str] = []
    with publish_challenge(CLOUDFLARE, warn=warnings.append):
        api.answers["DELETE"] = build_error(500, 1000, "Internal error")
    assert [f"{NAME} was not deleted" in warning for warning in warnings] == [True]


# --- external programs


def write_dns_program(folder: Path, text: str = "") -> dict[str, Any]:
    path = folder / "dns"
    path.write_text(f'#!/bin/sh\necho "$* ${{STEAD_TOKEN-}}" >> {folder}/calls\n{text}\n')
    path.chmod(0o755)
    return build_settings(f"exec:{path}", "")


@pytest.mark.parametrize("delegated", [False, True])
def test_program_is_called_with_lego_compatible_arguments(
    tmp_path: Path, server: NameServer, *, delegated: bool
) -> None:
    """The program does not inherit the supervisor's secrets.

    A CNAME may delegate the challenge to another zone.
    """
    provider_settings, server.late = write_dns_program(tmp_path), 3
    server.aliases = {f"{NAME}.": "acme.example.com."} if delegated else {}
    server.put("acme.example.com." if delegated else f"{NAME}.", "answer")
    with publish_challenge(provider_settings, allowed=(provider_settings["program"],)):
        assert server.late == 0
    assert (tmp_path / "calls").read_text().splitlines() == [
        f"present {NAME}. answer ",
        f"cleanup {NAME}. answer ",
    ]


def test_a_program_runs_only_if_the_host_allows_it_and_no_other_user_can_change_it(
    tmp_path: Path,
) -> None:
    provider_settings = write_dns_program(tmp_path)
    path = provider_settings["program"]
    assert (
        f"stead sup run --allow-dns-program {path}"
        in capture_error(provider_settings, allowed=(str(tmp_path),)).next
    )
    for writable in (Path(path), tmp_path):
        writable.chmod(0o777)
        assert (
            "is writable by another user" in capture_error(provider_settings, allowed=(path,)).cause
        )
        writable.chmod(0o755)
    Path(path).unlink()
    assert "does not exist on this host" in capture_error(provider_settings, allowed=(path,)).cause
    assert not (tmp_path / "calls").exists()


def test_program_output_is_omitted_from_errors(tmp_path: Path) -> None:
    """Errors are replicated to other hosts, and the output may contain secrets."""
    provider_settings = write_dns_program(
        tmp_path, "echo its-password; echo its-password >&2; exit 3"
    )
    message = with_next(capture_error(provider_settings, allowed=(provider_settings["program"],)))
    assert "exited with code 3" in message
    assert f"{provider_settings['program']} present {NAME}. test" in message
    assert "its-password" not in message


def test_allowed_programs_are_absolute_paths_and_reach_the_supervisor(tmp_path: Path) -> None:
    original = settings.Settings(root=Root(tmp_path), dns_programs=("/usr/local/bin/dns",))
    assert settings.parse(original.to_arguments()).dns_programs == original.dns_programs
    with pytest.raises(UsageError):
        settings.Settings(root=Root(tmp_path), dns_programs=("dns",))
