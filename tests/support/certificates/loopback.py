"""Certificates for tests of servers on 127.0.0.1."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

from steadlib.server.tls import TlsFiles

OPENSSL_COMMAND: Final = (
    "openssl req -x509 -newkey {} -nodes -days 2 -addext subjectAltName=IP:127.0.0.1"
)
EC, RSA = "ec -pkeyopt ec_paramgen_curve:prime256v1", "rsa:2048"
needs_openssl = pytest.mark.skipif(
    shutil.which("openssl") is None, reason="needs the openssl program"
)


def self_signed(folder: Path, name: str, kind: str = EC) -> TlsFiles:
    """Create a self-signed certificate and its key."""
    files = TlsFiles(certificate=folder / f"{name}.crt", key=folder / f"{name}.key")
    options = ["-keyout", str(files.key), "-out", str(files.certificate), "-subj", f"/CN={name}"]
    subprocess.run(
        [*OPENSSL_COMMAND.format(kind).split(), *options], check=True, capture_output=True
    )
    return files


def replace_files(old: TlsFiles, new: TlsFiles) -> None:
    """Replace the key and then the certificate, in two steps like a real renewal."""
    new.key.replace(old.key)
    new.certificate.replace(old.certificate)
