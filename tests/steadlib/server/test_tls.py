"""The TLS of every server: which files serve, and what is shown after a renewal. Handshakes are in
memory.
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


def shown(server: ssl.SSLContext, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> str:
    """The certificate that a new client gets."""
    client = ssl.create_default_context()
    client.check_hostname, client.verify_mode = False, ssl.CERT_NONE
    client.minimum_version, client.maximum_version = ssl.TLSVersion.MINIMUM_SUPPORTED, version
    client.set_ciphers("ALL:@SECLEVEL=0")
    up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
    ends = [client.wrap_bio(down, up), server.wrap_bio(up, down, server_side=True)]
    while ends:
        for each in list(ends):
            try:
                each.do_handshake()
            except ssl.SSLWantReadError:
                continue
            ends.remove(each)
            if each.server_side is False:
                found = each.getpeercert(binary_form=True)
    assert found is not None
    return ssl.DER_cert_to_PEM_cert(found)


@pytest.mark.slow
def test_a_renewed_certificate_is_shown_to_the_next_client_also_with_another_kind_of_key(
    tmp_path: Path,
) -> None:
    """While only one of the two files is new the former pair stays in use, and the reason is
    reported once.
    """
    reported = list[SteadError | None]()
    files = self_signed(tmp_path, "first")
    tls = ReloadingTls(files, reported.append)
    for name, kind in (("second", RSA), ("third", EC)):
        before, new = shown(tls.get_context()), self_signed(tmp_path, name, kind)
        new.key.replace(files.key)
        assert [shown(tls.get_context()) for _ in range(2)] == [before] * 2
        assert len(reported) == 1
        assert f"{files.key}: does not match the certificate" in str(reported.pop())
        new.certificate.replace(files.certificate)
        assert shown(tls.get_context()) == files.certificate.read_text() != before
        assert reported == [None]
        reported.clear()


def test_a_certificate_that_becomes_readable_is_used(tmp_path: Path) -> None:
    """Its content does not change then, nor its time."""
    reported = list[SteadError | None]()
    files = self_signed(tmp_path, "first")
    tls = ReloadingTls(files, reported.append)
    replace_files(files, self_signed(tmp_path, "second"))
    files.key.rename(tmp_path / "away")
    tls.get_context()
    (tmp_path / "away").rename(files.key)
    assert shown(tls.get_context()) == files.certificate.read_text()
    assert [type(error) for error in reported] == [NotFoundError, type(None)]


def test_the_end_of_a_renewed_certificate_is_known_without_a_connection(tmp_path: Path) -> None:
    """A warning about the former one would be wrong."""
    files = self_signed(tmp_path, "first")
    tls = ReloadingTls(files, lambda _error: None)
    first = tls.expires_at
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
    assert tls.expires_at > first + 86_400


def test_older_versions_than_1_2_are_refused(tmp_path: Path) -> None:
    context = self_signed(tmp_path, "server").create_context()
    assert shown(context, ssl.TLSVersion.TLSv1_2)
    with pytest.raises(ssl.SSLError), pytest.warns(DeprecationWarning, match="TLSv1_1"):
        shown(context, ssl.TLSVersion.TLSv1_1)


def test_files_that_do_not_serve_are_refused_with_their_names(tmp_path: Path) -> None:
    good, other = self_signed(tmp_path, "server"), self_signed(tmp_path, "other")
    empty, locked = tmp_path / "empty", tmp_path / "locked"
    empty.touch()
    lock = [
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
    subprocess.run(lock, check=True, capture_output=True)
    for wrong, error, named, cause in [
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
        with pytest.raises(error, match=cause) as refused:
            wrong.create_context()
        assert named in str(refused.value)
        assert refused.value.next or cause == "is empty"


def test_only_clients_of_the_authorities_come_in(tmp_path: Path) -> None:
    files = replace(
        self_signed(tmp_path, "server"),
        client_authorities=self_signed(tmp_path, "client").certificate,
    )
    assert files.create_context().verify_mode is ssl.CERT_REQUIRED
    assert (
        TlsFiles(certificate=files.certificate, key=files.key).create_context().verify_mode
        is ssl.CERT_NONE
    )
