"""Variables that a release has read are still read, each in both of its forms."""

from __future__ import annotations

from pathlib import Path

import click
import pytest

import stead
from depot.cli.binlink import choose_link_directory
from hart.root import Root
from supervisor.cli.host.sup_options import build_http_settings, build_ring_settings

RING = {
    "ring": None,
    "listen_gossip": None,
    "local_gossip": False,
    "peers": (),
    "watch_file": None,
    "sources": (),
    "no_mdns": True,
}
HTTP = {
    "no_http": False,
    "listen_http": None,
    "http_open": True,
    "ca_certs": None,
    "key": None,
    "certs": None,
}


@pytest.mark.parametrize("prefix", ["STEAD", "HAB"])
def test_where_a_supervisor_listens(prefix: str, tmp_path: Path) -> None:
    gossip = build_ring_settings(
        Root(tmp_path), {f"{prefix}_LISTEN_GOSSIP": "127.0.0.1:1234"}, **RING, network=None
    )
    assert gossip.listen == ("127.0.0.1", 1234)
    assert build_http_settings({f"{prefix}_LISTEN_HTTP": "127.0.0.1:4321"}, **HTTP).listen == (
        "127.0.0.1",
        4321,
    )


@pytest.mark.parametrize("prefix", ["STEAD", "HAB"])
def test_where_programs_are_linked(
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
def test_options_with_a_variable(verb: str, option: str, variables: set[str]) -> None:
    found = next(
        each
        for each in stead.load(verb).params
        if isinstance(each, click.Option) and each.name == option
    )
    named = found.envvar or ()
    assert variables <= {named, *named} if isinstance(named, str) else variables <= set(named)
