"""Tests for diagnosing common formatting mistakes in PEM files."""

from __future__ import annotations

from pathlib import Path

import pytest

from steadlib.errors import FormatError
from steadlib.server.tls import check_pem_format

PEM = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n"


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (PEM.encode("utf-16"), "UTF-16"),
        (PEM.replace("-----B", "  -----B").encode(), "line 1 is indented"),
        ((PEM.rstrip() + PEM).encode(), "line 3 contains both the end of one PEM block"),
        *((PEM.encode()[:end], "is truncated") for end in (30, 40, -9)),
        (b"\n", "is empty"),
        (PEM.replace("\n", "\r").encode(), r"CR \(classic Mac OS\) line endings"),
        (PEM.replace(" ", "\u00a0").encode(), "line 1 has a non-breaking space"),
    ],
)
def test_malformed_pem_is_rejected_with_the_cause(
    tmp_path: Path, data: bytes, message: str
) -> None:
    path = tmp_path / "site.pem"
    path.write_bytes(data)
    with pytest.raises(FormatError, match=message):
        check_pem_format(path)


@pytest.mark.parametrize(
    "data",
    [
        PEM.encode(),
        PEM.replace("\n", "\r\n").encode(),
        b"\xef\xbb\xbf" + PEM.encode(),
        b"Bag Attributes\n" + PEM.encode(),
    ],
)
def test_variants_that_openssl_can_read_are_accepted(tmp_path: Path, data: bytes) -> None:
    path = tmp_path / "site.pem"
    path.write_bytes(data)
    check_pem_format(path)
