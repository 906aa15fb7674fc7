"""Tests of the parser for Chef Habitat's cluster state file.

Habitat 2.1.78 wrote the sample, `ring.rst`.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.errors import FormatError
from supervisor.features.habitat.ring_file import HabitatDocument, parse_ring_file

RING_FILE = Path(__file__).with_name("ring.rst").read_bytes()
MEMBER = "3ba330a0d52b4f1f8a755a2cf48b6190"


def test_releases_configurations_and_files_are_read() -> None:
    ring = parse_ring_file(RING_FILE, MEMBER, thing="it")
    assert ring.releases == {"web.default": "acme/web/2.3.4/20260101000000"}
    assert ring.documents == (
        HabitatDocument(group="web.default", version=1, data=b'greeting = "applied"\n'),
        HabitatDocument(group="web.default", version=1, data=b"cert text\n", name="tls.crt"),
    )
    # Only the given host's releases are returned. `thing` names the file in error messages.
    assert parse_ring_file(RING_FILE, member_id="another", thing="it").releases == {}


def test_format_version_1_is_parsed() -> None:
    """Version 1 has no header size field and no final section of departures."""
    # Skip the version byte and the 8-byte header size, keep six 8-byte section lengths, and drop
    # the seventh (bytes 57 to 64).
    version_1 = b"\x01" + RING_FILE[9 : 9 + 48] + RING_FILE[65:]
    assert parse_ring_file(version_1, MEMBER, thing="it") == parse_ring_file(
        RING_FILE, MEMBER, thing="it"
    )


def test_corrupt_file_raises_only_format_errors() -> None:
    for size in range(len(RING_FILE)):
        with pytest.raises(FormatError, match="is not a Habitat ring file"):
            parse_ring_file(RING_FILE[:size], MEMBER, thing="it")
    for offset in range(len(RING_FILE)):
        for value in (0, 255):
            try:
                parse_ring_file(
                    RING_FILE[:offset] + bytes([value]) + RING_FILE[offset + 1 :],
                    MEMBER,
                    thing="it",
                )
            except FormatError:
                continue
