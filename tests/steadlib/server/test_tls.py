"""Tests for loading and reloading a server's TLS certificate, using in-memory handshakes.

`ReloadingTls` reports each reload to a callback: an error on failure, and None on success.

An error's `next` is its suggested next step.
"""

from __future__ import annotations

import ssl
import subprocess
from pathlib import Path

import pytest
from msgspec.structs import replace

from steadlib.errors import FormatError, NotFoundError, SteadError, StorageError
from steadlib.server.tls import ReloadingTls, TlsFiles
from tests.support.certificates.loopback import EC, RSA, needs_openssl, replace_files, self_signed

pytestmark = needs_openssl


def fetch_certificate(
    server: ssl.SSLContext, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3
) -> str:
    """Perform a handshake, and return the server's certificate as PEM."""
    client = ssl.create_default_context()
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    client.minimum_version, client.maximum_version = ssl.TLSVersion.MINIMUM_SUPPORTED, version
    client.set_ciphers("ALL:@SECLEVEL=0")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    pending = [client.wrap_bio(down, up), server.wrap_bio(up, down, server_side=True)]
    while pending:
        for peer in list(pending):
            try:
                peer.do_handshake()
            except ssl.SSLWantReadError:
                continue
            pending.remove(peer)
            if peer.server_side is False:
                der = peer.getpeercert(binary_form=True)
    assert der is not None
    return ssl.DER_cert_to_PEM_cert(der)


@pytest.mark.slow
def test_renewed_certificate_is_served_even_with_a_different_key_type(
    tmp_path: Path,
) -> None:
    """Until both files are replaced, the old pair stays in use and the mismatch is reported
    once.
    """
    reported = list[SteadError | None]()
    files = self_signed(tmp_path, "first")
    tls = ReloadingTls(files, reported.append)
    for name, kind in (("second", RSA), ("third", EC)):
        before, new = fetch_certificate(tls.get_context()), self_signed(tmp_path, name, kind)
        new.key.replace(files.key)
        assert [fetch_certificate(tls.get_context()) for _ in range(2)] == [before] * 2
        assert len(reported) == 1
        assert f"{files.key} does not match the certificate" in str(reported.pop())
        new.certificate.replace(files.certificate)
        assert fetch_certificate(tls.get_context()) == files.certificate.read_text() != before
        assert reported == [None]
        reported.clear()


def test_a_certificate_that_becomes_readable_is_used(tmp_path: Path) -> None:
    """The reload must happen although neither the content nor the mtime has changed."""
    reported = list[SteadError | None]()
    files = self_signed(tmp_path, "first")
    tls = ReloadingTls(files, reported.append)
    replace_files(files, self_signed(tmp_path, "second"))
    files.key.rename(tmp_path / "away")
    tls.get_context()
    (tmp_path / "away").rename(files.key)
    assert fetch_certificate(tls.get_context()) == files.certificate.read_text()
    assert [type(error) for error in reported] == [NotFoundError, type(None)]


def test_expiry_is_updated_without_a_new_connection(tmp_path: Path) -> None:
    """Otherwise an idle server would warn about a certificate that was already renewed."""
    files = self_signed(tmp_path, "first")
    tls = ReloadingTls(files, lambda _error: None)
    first = tls.expires_at
    # An invalid file leaves the previous expiry time in place.
    files.certificate.write_text("")
    assert tls.expires_at == first > 0
    files.certificate.unlink()
    subprocess.run(
        [
            "openssl",
            "req",
            "-x509",
            "-key",
            str(files.key),
            "-days",
            "9",
            "-subj",
            "/CN=x",
            "-out",
            str(files.certificate),
        ],
        check=True,
    )
    # The new nine-day certificate expires more than a day after the first one.
    assert tls.expires_at > first + 86_400


def test_tls_versions_before_1_2_are_rejected(tmp_path: Path) -> None:
    context = self_signed(tmp_path, "server").create_context()
    assert fetch_certificate(context, ssl.TLSVersion.TLSv1_2)
    with pytest.raises(ssl.SSLError), pytest.warns(DeprecationWarning, match="TLSv1_1"):
        fetch_certificate(context, ssl.TLSVersion.TLSv1_1)


def test_unusable_files_are_rejected_by_name(tmp_path: Path) -> None:
    good, other = self_signed(tmp_path, "server"), self_signed(tmp_path, "other")
    empty, locked = tmp_path / "empty", tmp_path / "locked"
    empty.touch()
    encrypt_command = [
        "openssl",
        "ec",
        "-in",
        str(good.key),
        "-aes128",
        "-passout",
        "pass:x",
        "-out",
        str(locked),
    ]
    subprocess.run(encrypt_command, check=True, capture_output=True)
    for files, error, file_name, cause in [
        (replace(good, key=tmp_path / "none"), NotFoundError, "none", "no such file"),
        (replace(good, key=tmp_path), StorageError, str(tmp_path), "is a directory"),
        (replace(good, key=other.key), FormatError, "other.key", "does not match the certificate"),
        (replace(good, key=locked), FormatError, "locked", "is protected by a password"),
        (
            replace(good, certificate=good.key),
            FormatError,
            "server.key",
            "is not a valid certificate and private key pair",
        ),
        (replace(good, client_authorities=empty), FormatError, "empty", "is empty"),
        (
            replace(good, client_authorities=good.key),
            FormatError,
            "server.key",
            "contains no certificates",
        ),
    ]:
        with pytest.raises(error, match=cause) as caught:
            files.create_context()
        assert file_name in str(caught.value)
        # Every error except the one for an empty file suggests a next step.
        assert caught.value.next or cause == "is empty"


def test_client_certificate_is_required_only_with_a_client_ca(tmp_path: Path) -> None:
    files = replace(
        self_signed(tmp_path, "server"),
        client_authorities=self_signed(tmp_path, "client").certificate,
    )
    assert files.create_context().verify_mode is ssl.CERT_REQUIRED
    assert (
        TlsFiles(certificate=files.certificate, key=files.key).create_context().verify_mode
        is ssl.CERT_NONE
    )
