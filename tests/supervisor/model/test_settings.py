"""Tests for the supervisor's settings: secure defaults, validation and command-line encoding.

The ring is the cluster of supervisors, and the gateway is the supervisor's HTTP server. The `{}`
arguments are empty environments, and an error's `next` is the suggested next step.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hart.keys.cache import KeyCache, generate_ring_key, generate_signing_pair
from hart.root import Root
from steadlib.errors import UsageError
from supervisor.cli.host.sup_options import (
    RUN_OPTION_NAMES,
    build_http_settings,
    build_ring_settings,
    build_run_settings,
)
from supervisor.gossip.records.records import Records
from supervisor.model import settings
from supervisor.model.settings import (
    HttpSettings,
    RingSettings,
    Settings,
    format_listen_address,
    parse_address,
)
from supervisor.ring.key_choice import choose_ring
from supervisor.ring.keyfiles import load_initial_keyring
from tests.support.errors import raises_error

NO_OPTIONS = dict.fromkeys(RUN_OPTION_NAMES) | {"peers": (), "sources": ()}


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path)


def add_key(root: Root, name: str, revision: str = "20260101000000") -> bytes:
    key = generate_ring_key(name, revision)
    KeyCache(root.keys).store(key)
    return key.raw


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1", ("127.0.0.1", 9638)),
        ("127.0.0.1:7000", ("127.0.0.1", 7000)),
        (":7000", ("0.0.0.0", 7000)),
        ("[::]:7000", ("::", 7000)),
        ("[::1]", ("::1", 9638)),
        ("::1", ("::1", 9638)),
        ("127.0.0.1:0", ("127.0.0.1", 0)),
        ("[::ffff:127.0.0.1]:7000", ("127.0.0.1", 7000)),
        ("[FD00:0::7]:7000", ("fd00::7", 7000)),
    ],
)
def test_listen_address_is_parsed_as_ip_and_port(text: str, address: tuple[str, int]) -> None:
    assert parse_address(text, port=9638, subject="x") == address
    assert parse_address(format_listen_address(address), port=1, subject="x") == address


@pytest.mark.parametrize(
    "text",
    ["", "db-1", "127.0.0.1:65536", "127.0.0.1:-1", "127.0.0.1:x", "[::1", "1.2.3:7000", "[::1]x"],
)
def test_invalid_listen_address_is_rejected(text: str) -> None:
    with pytest.raises(UsageError, match="not a valid listen address"):
        parse_address(text, port=9638, subject="--listen-gossip")


@pytest.mark.parametrize("ip", ["0.0.0.0", "::", "224.0.0.1", "ff02::1", "fe80::1%eth0", "db-1"])
def test_unusable_advertised_address_is_rejected(root: Root, ip: str) -> None:
    """Other hosts would reject this host's records, with no error visible on this host."""
    with raises_error("usage", thing=f"address {ip}"):
        Settings(root=root, ip=ip)


def test_ring_cannot_listen_on_a_link_local_address() -> None:
    with pytest.raises(UsageError, match="link-local") as caught:
        RingSettings(name="prod", listen=("fe80::1%eth0", 9638))
    assert "[::]:9638" in caught.value.next


def test_gossip_is_limited_to_loopback_without_a_ring_key(root: Root) -> None:
    """Omitting an option must not let anyone on the network reconfigure the host."""
    assert build_ring_settings(root, {}, **NO_OPTIONS).listen[0] == "127.0.0.1"
    with pytest.raises(UsageError, match="only on loopback") as caught:
        build_ring_settings(root, {}, **NO_OPTIONS | {"listen_gossip": "0.0.0.0"})
    assert "stead ring key generate" in caught.value.next


def test_a_ring_key_in_the_cache_is_used_without_any_option(root: Root) -> None:
    add_key(root, "prod")
    ring_settings = build_ring_settings(root, {}, **NO_OPTIONS)
    assert (ring_settings.name, ring_settings.listen, ring_settings.mdns) == (
        "prod",
        ("0.0.0.0", 9638),
        True,
    )
    assert (
        build_ring_settings(root, {}, **NO_OPTIONS | {"local_gossip": True}).listen[0]
        == "127.0.0.1"
    )


def test_ring_must_be_named_if_several_keys_exist(root: Root) -> None:
    for name in ("prod", "test"):
        add_key(root, name)
    cache = KeyCache(root.keys)
    with raises_error("usage", thing="ring"):
        choose_ring(cache, None, {})
    assert choose_ring(cache, "test", {}) == "test"
    assert choose_ring(cache, None, {"HAB_RING": "prod"}) == "prod"
    with raises_error("not_found", thing="key of ring live"):
        choose_ring(cache, "live", {})


def test_a_key_from_the_environment_is_kept_in_the_cache(root: Root) -> None:
    """The variable works like Habitat's HAB_RING_KEY, but is not passed on to the supervisor."""
    key = generate_ring_key("prod", "20260101000000")
    cache = KeyCache(root.keys)
    assert choose_ring(cache, None, {"HAB_RING_KEY": key.text()}) == "prod"
    assert load_keys(cache) == (key.raw,)
    secret = generate_signing_pair("prod", "20260101000000")
    with raises_error("trust", thing="STEAD_RING_KEY"):
        choose_ring(cache, None, {"STEAD_RING_KEY": secret.text()})


def test_keyring_has_the_latest_revision_and_four_predecessors(root: Root) -> None:
    raw_keys = [add_key(root, "prod", f"2026010100000{number}") for number in range(7)]
    assert load_keys(KeyCache(root.keys)) == tuple(raw_keys[:1:-1])  # Revisions 6 down to 2.


def load_keys(cache: KeyCache) -> tuple[bytes, ...]:
    """Return the keys that a newly started supervisor would load."""
    return load_initial_keyring(cache, "prod", Records(b"ringring"))[0].keys


def test_gateway_options_are_passed_through() -> None:
    """Whether a listen address is permitted is checked separately, in gateway/access.py."""
    public_options = NO_OPTIONS | {"listen_http": "0.0.0.0:9631"}
    assert build_http_settings({}, **public_options).listen == ("0.0.0.0", 9631)
    # `anybody` allows remote access without a token.
    assert build_http_settings({}, **public_options | {"http_open": True}).anybody
    assert build_http_settings({}, **public_options | {"key": "/k", "certs": "/c"}).key == "/k"
    assert build_http_settings({}, **NO_OPTIONS | {"no_http": True}).listen is None


def test_settings_round_trip_through_the_command_line() -> None:
    """A restarted supervisor must get the same settings as the original."""
    original = Settings(
        root=Root(Path("/some where")),
        ip="2001:db8::1",
        hostname="web-1",
        zone="eu-west-1a",
        json_logs=True,
        ring=RingSettings(
            name="prod",
            listen=("::", 7000),
            listen_fixed=True,
            peers=("db-1", "[2001:db8::7]:7000"),
            watch_file="/etc/peers here",
            sources=("dns:ring.example",),
            mdns=False,
            preset="wan",
        ),
        http=HttpSettings(
            listen=("::1", 1), listen_fixed=True, anybody=True, key="/k", certs="/c", ca_certs="/a"
        ),
    )
    assert settings.parse(original.to_arguments()) == original
    assert settings.parse(Settings(root=Root(Path("/x"))).to_arguments()) == Settings(
        root=Root(Path("/x"))
    )
    assert (
        settings.parse(
            Settings(root=Root(Path("/x")), http=HttpSettings(listen=None)).to_arguments()
        ).http.listen
        is None
    )


@pytest.mark.parametrize(
    ("options", "period_s"),
    [
        ({}, 60),
        ({"network": "wan"}, 60),
        ({"network": "local"}, 5),
        ({"network": "local", "update_period_s": 60.0}, 60),
    ],
)
def test_the_update_period_comes_from_the_network_preset_unless_it_is_given(
    root: Root, options: dict[str, Any], period_s: float
) -> None:
    """The period is passed as a number, so that an upgrade does not change it."""
    run_settings = build_run_settings(root, {}, NO_OPTIONS | options)
    assert run_settings.update_period_s == period_s
    assert f"--update-period={period_s:.1f}" in run_settings.to_arguments()


@pytest.mark.parametrize("zone", ["a b", "a\n", "ä", "x" * 65])
def test_zone_and_hostname_must_be_plain_names(zone: str) -> None:
    with pytest.raises(UsageError, match="must consist of up to 64 letters"):
        Settings(root=Root(Path("/x")), zone=zone)
    with raises_error("usage", thing=f"host name {zone!r}"):
        Settings(root=Root(Path("/x")), hostname=zone)


@pytest.mark.parametrize("ip", ["localhost", "1.2.3", "0x7f000001"])
def test_advertised_address_must_be_an_ip_address(ip: str) -> None:
    with pytest.raises(UsageError, match="not an IP address"):
        Settings(root=Root(Path("/x")), ip=ip)
