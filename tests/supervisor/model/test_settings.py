"""Settings of the ring and the gateway: what is safe by default, what is refused, and that the
holder's command line carries all of it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from hart.keys.cache import KeyCache, generate_ring_key, generate_signing_pair
from hart.root import Root
from steadlib.errors import NotFoundError, TrustError, UsageError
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

NONE = dict.fromkeys(RUN_OPTION_NAMES) | {"peers": (), "sources": ()}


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
def test_an_address_to_listen_on_is_a_literal_and_a_port(
    text: str, address: tuple[str, int]
) -> None:
    assert parse_address(text, port=9638, subject="x") == address
    assert parse_address(format_listen_address(address), port=1, subject="x") == address


@pytest.mark.parametrize(
    "text",
    ["", "db-1", "127.0.0.1:65536", "127.0.0.1:-1", "127.0.0.1:x", "[::1", "1.2.3:7000", "[::1]x"],
)
def test_what_is_no_address_is_refused(text: str) -> None:
    with pytest.raises(UsageError, match="not a valid listen address"):
        parse_address(text, port=9638, subject="--listen-gossip")


@pytest.mark.parametrize("ip", ["0.0.0.0", "::", "224.0.0.1", "ff02::1", "fe80::1%eth0", "db-1"])
def test_an_address_that_other_hosts_cannot_use_is_not_told_to_them(root: Root, ip: str) -> None:
    """Members would refuse what this one says of itself, without a word here."""
    with pytest.raises(UsageError, match="address"):
        Settings(root=root, ip=ip)


def test_a_ring_is_not_on_a_link_local_address() -> None:
    with pytest.raises(UsageError, match="link-local") as caught:
        RingSettings(name="prod", listen=("fe80::1%eth0", 9638))
    assert "[::]:9638" in caught.value.next


def test_without_a_ring_key_there_is_only_loopback(root: Root) -> None:
    """Secure by default: nobody on the network can reconfigure a host because an option was left
    out.
    """
    assert build_ring_settings(root, {}, **NONE).listen[0] == "127.0.0.1"
    with pytest.raises(UsageError, match="only on loopback") as caught:
        build_ring_settings(root, {}, **NONE | {"listen_gossip": "0.0.0.0"})
    assert "stead ring key generate" in caught.value.next


def test_a_ring_key_in_the_cache_is_used_without_any_option(root: Root) -> None:
    add_key(root, "prod")
    chosen = build_ring_settings(root, {}, **NONE)
    assert (chosen.name, chosen.listen, chosen.mdns) == ("prod", ("0.0.0.0", 9638), True)
    assert build_ring_settings(root, {}, **NONE | {"local_gossip": True}).listen[0] == "127.0.0.1"


def test_of_several_rings_one_must_be_named(root: Root) -> None:
    for name in ("prod", "test"):
        add_key(root, name)
    cache = KeyCache(root.keys)
    with pytest.raises(UsageError, match="prod, test"):
        choose_ring(cache, None, {})
    assert choose_ring(cache, "test", {}) == "test"
    assert choose_ring(cache, None, {"HAB_RING": "prod"}) == "prod"
    with pytest.raises(NotFoundError, match="key of ring live"):
        choose_ring(cache, "live", {})


def test_a_key_from_the_environment_is_kept_in_the_cache(root: Root) -> None:
    """As Habitat's HAB_RING_KEY; the supervisor's environment does not carry it any further."""
    key = generate_ring_key("prod", "20260101000000")
    cache = KeyCache(root.keys)
    assert choose_ring(cache, None, {"HAB_RING_KEY": key.text()}) == "prod"
    assert keys_of(cache) == (key.raw,)
    secret = generate_signing_pair("prod", "20260101000000")
    with pytest.raises(TrustError, match="not a ring key"):
        choose_ring(cache, None, {"STEAD_RING_KEY": secret.text()})


def test_the_latest_revision_seals_and_four_earlier_ones_open(root: Root) -> None:
    raws = [add_key(root, "prod", f"2026010100000{number}") for number in range(7)]
    assert keys_of(KeyCache(root.keys)) == tuple(raws[:1:-1])


def keys_of(cache: KeyCache) -> tuple[bytes, ...]:
    """Of a process that starts now."""
    return load_initial_keyring(cache, "prod", Records(b"ringring"))[0].keys


def test_the_gateway_gets_what_was_asked_for() -> None:
    """Whether it may listen so is another question (gateway/access.py)."""
    wide = NONE | {"listen_http": "0.0.0.0:9631"}
    assert build_http_settings({}, **wide).listen == ("0.0.0.0", 9631)
    assert build_http_settings({}, **wide | {"http_open": True}).anybody
    assert build_http_settings({}, **wide | {"key": "/k", "certs": "/c"}).key == "/k"
    assert build_http_settings({}, **NONE | {"no_http": True}).listen is None


def test_all_of_it_goes_through_the_command_line_unchanged() -> None:
    """A supervisor that the holder starts again runs as the first one did."""
    given = Settings(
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
    assert settings.parse(given.to_arguments()) == given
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
    ("given", "period_s"),
    [
        ({}, 60),
        ({"network": "wan"}, 60),
        ({"network": "local"}, 5),
        ({"network": "local", "update_period_s": 60.0}, 60),
    ],
)
def test_the_update_period_comes_from_the_network_preset_unless_it_is_given(
    root: Root, given: dict[str, Any], period_s: float
) -> None:
    """It is passed on as a number: what an earlier version has chosen stays."""
    made = build_run_settings(root, {}, NONE | given)
    assert made.update_period_s == period_s
    assert f"--update-period={period_s:.1f}" in made.to_arguments()


@pytest.mark.parametrize("zone", ["a b", "a\n", "ä", "x" * 65])
def test_a_zone_is_a_plain_name(zone: str) -> None:
    with pytest.raises(UsageError, match="must consist of up to 64 letters"):
        Settings(root=Root(Path("/x")), zone=zone)
    with pytest.raises(UsageError, match="host name"):
        Settings(root=Root(Path("/x")), hostname=zone)


@pytest.mark.parametrize("ip", ["localhost", "1.2.3", "0x7f000001"])
def test_an_own_address_is_an_ip_address(ip: str) -> None:
    with pytest.raises(UsageError, match="not an IP address"):
        Settings(root=Root(Path("/x")), ip=ip)
