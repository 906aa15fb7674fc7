"""Tests for reading the expiry time from a DER-encoded certificate."""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

import pytest

from steadlib.errors import FormatError
from steadlib.server.tls import parse_expiry


@pytest.mark.parametrize(
    ("not_after", "seconds"),
    [("20260131120000Z", 1_769_860_800.0), ("20510131120000Z", 2_558_779_200.0)],
)
def test_expiry_is_parsed_and_malformed_der_is_rejected(
    tmp_path: Path, not_after: str, seconds: float
) -> None:
    """X.509 uses two-digit years until 2049, and four-digit years from 2050."""
    files = ["-keyout", str(tmp_path / "key"), "-out", str(tmp_path / "cert")]
    config = tmp_path / "ca.cnf"
    (tmp_path / "index").touch()
    (tmp_path / "serial").write_text("01\n")
    config.write_text(
        f"[ca]\ndefault_ca=c\n[c]\ndir={tmp_path}\ndatabase={tmp_path}/index\nserial={tmp_path}/serial\nnew_certs_dir={tmp_path}\n"
        "default_md=sha256\npolicy=p\n[p]\ncommonName=supplied\n"
    )
    subprocess.run(
        ["openssl", "req", "-new", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=h", *files],
        check=True,
        capture_output=True,
    )
    signing_options = [
        "-selfsign",
        "-keyfile",
        str(tmp_path / "key"),
        "-in",
        str(tmp_path / "cert"),
        "-out",
        str(tmp_path / "signed"),
        "-notext",
    ]
    sign_command = [
        "openssl",
        "ca",
        "-batch",
        "-config",
        str(config),
        "-startdate",
        "20200101000000Z",
        "-enddate",
        not_after,
        *signing_options,
    ]
    subprocess.run(sign_command, check=True, capture_output=True)
    der = ssl.PEM_cert_to_DER_cert((tmp_path / "signed").read_text())
    assert parse_expiry(der) == seconds
    for broken in (b"", der[:40], b"\x30\x80", bytes(100)):
        with pytest.raises(FormatError):
            parse_expiry(broken)
