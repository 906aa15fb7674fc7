"""Certificates for tests of servers on 127.0.0.1."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import Final

import pytest

from steadlib.server.tls import TlsFiles

MAKE: Final = "openssl req -x509 -newkey {} -nodes -days 2 -addext subjectAltName=IP:127.0.0.1"
EC, RSA = "ec -pkeyopt ec_paramgen_curve:prime256v1", "rsa:2048"
needs_openssl = pytest.mark.skipif(
    shutil.which("openssl") is None, reason="needs the openssl program"
)


def self_signed(folder: Path, name: str, kind: str = EC) -> TlsFiles:
    """A new certificate with its key."""
    made = TlsFiles(certificate=folder / f"{name}.crt", key=folder / f"{name}.key")
    places = ["-keyout", str(made.key), "-out", str(made.certificate), "-subj", f"/CN={name}"]
    subprocess.run([*MAKE.format(kind).split(), *places], check=True, capture_output=True)
    return made


def replace_files(old: TlsFiles, new: TlsFiles) -> None:
    """As a renewal does it: one file after the other."""
    new.key.replace(old.key)
    new.certificate.replace(old.certificate)
