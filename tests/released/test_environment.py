"""Environment variables of earlier releases still work, with the prefixes STEAD_ and HAB_."""

from __future__ import annotations

from pathlib import Path

import click
import pytest

import stead
from depot.cli.binlink import choose_link_directory
from hart.root import Root
from supervisor.cli.host.sup_options import build_http_settings, build_ring_settings

RING_OPTIONS = {
    "ring": None,
    "listen_gossip": None,
    "local_gossip": False,
    "peers": (),
    "watch_file": None,
    "sources": (),
    "no_mdns": True,
}
HTTP_OPTIONS = {
    "no_http": False,
    "listen_http": None,
    "http_open": True,
    "ca_certs": None,
    "key": None,
    "certs": None,
}


@pytest.mark.parametrize("prefix", ["STEAD", "HAB"])
def test_listen_addresses_are_read_from_the_environment(prefix: str, tmp_path: Path) -> None:
    gossip = build_ring_settings(
        Root(tmp_path), {f"{prefix}_LISTEN_GOSSIP": "127.0.0.1:1234"}, **RING_OPTIONS, network=None
    )
    assert gossip.listen == ("127.0.0.1", 1234)
    assert build_http_settings(
        {f"{prefix}_LISTEN_HTTP": "127.0.0.1:4321"}, **HTTP_OPTIONS
    ).listen == (
        "127.0.0.1",
        4321,
    )


@pytest.mark.parametrize("prefix", ["STEAD", "HAB"])
def test_binlink_directory_is_read_from_the_environment(
    prefix: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    monkeypatch.setenv(f"{prefix}_BINLINK_DIR", str(tmp_path))
    assert choose_link_directory(None) == tmp_path


@pytest.mark.parametrize(
    ("verb", "option", "variables"),
    [
        ("sup run", "zone", {"STEAD_ZONE"}),
        ("pkg build", "compression", {"STEAD_COMPRESSION", "HAB_HART_COMPRESSION_LEVEL"}),
    ],
)
def test_options_keep_their_environment_variables(
    verb: str, option: str, variables: set[str]
) -> None:
    parameter = next(
        candidate
        for candidate in stead.load(verb).params
        if isinstance(candidate, click.Option) and candidate.name == option
    )
    declared = parameter.envvar or ()
    if isinstance(declared, str):  # Click accepts either one name or several.
        declared = [declared]
    assert variables <= set(declared)
