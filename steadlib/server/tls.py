"""Load a server's TLS certificate, private key and client CAs from files.

Servers require TLS 1.2 or later. If client CAs are configured, clients must present a certificate.

Changed files take effect for the next connection. If they are unusable, the previous configuration
stays in effect. Each change creates a new context, because a context keeps one certificate per key
type and could continue to present the old one.
"""

from __future__ import annotations

import os
import re
import shlex
import ssl
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError, NotFoundError, SteadError, StorageError
from steadlib.limits import MIB
from steadlib.text import LOOKALIKES, decode_text

# OpenSSL reports the last of these reasons if the key has a different type.
KEY_MISMATCH_REASONS: Final = (
    "KEY_VALUES_MISMATCH",
    "KEY_TYPE_MISMATCH",
    "NO_CERTIFICATE_ASSIGNED",
)
ADVICE: Final = "specify a certificate chain and its private key, both in PEM format"
VERSION_TAG = 0xA0  # The DER tag of the version field.
UTC_TIME_TAG = 0x17  # The DER tag of a time with a two-digit year, used until 2049.
PEM_DELIMITER = "-----"  # The delimiter around the BEGIN and END lines of a PEM block.


class TlsFiles(Struct, frozen=True, kw_only=True):
    """A server's TLS files. Clients need a certificate if `client_authorities` is set."""

    certificate: Path
    key: Path
    client_authorities: Path | None = None

    @property
    def paths(self) -> tuple[Path, ...]:
        if self.client_authorities:
            return (self.certificate, self.key, self.client_authorities)
        return (self.certificate, self.key)

    def create_context(self) -> ssl.SSLContext:
        """Create an SSL context from the files.

        Raise FormatError, NotFoundError or StorageError if a file is unusable.
        """
        for path in self.paths:
            _check_readable(path)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.minimum_version = ssl.TLSVersion.TLSv1_2
        try:
            context.load_cert_chain(self.certificate, self.key, password=no_password)
        except ssl.SSLError as error:
            raise self._explain_load_error(error) from error
        if self.client_authorities is not None:
            try:
                context.load_verify_locations(self.client_authorities)
            except ssl.SSLError as error:
                check_pem_format(self.client_authorities)
                cause = "contains no certificates"
                raise FormatError(
                    str(self.client_authorities),
                    cause,
                    next="specify a file with the CA certificates in PEM format",
                ) from error
            context.verify_mode = ssl.CERT_REQUIRED
        return context

    def _explain_load_error(self, error: ssl.SSLError) -> FormatError:
        """Return an error that explains why OpenSSL rejected the certificate and key."""
        check_pem_format(self.certificate)
        check_pem_format(self.key)
        if error.reason in KEY_MISMATCH_REASONS:
            return FormatError(
                str(self.key), f"does not match the certificate {self.certificate}", next=ADVICE
            )
        if has_password(self.key):
            return FormatError(
                str(self.key),
                "is protected by a password",
                next=(
                    f"remove the password: openssl pkey -in {shlex.quote(str(self.key))} -out FILE"
                ),
            )
        return FormatError(
            f"{self.certificate} with {self.key}",
            "is not a valid certificate and private key pair",
            next=ADVICE,
        )


def _check_readable(path: Path) -> None:
    try:
        with path.open("rb"):
            pass
    except FileNotFoundError as error:
        raise NotFoundError(str(path), "no such file", next=ADVICE) from error
    except OSError as error:
        raise StorageError(
            str(path),
            (error.strerror or str(error)).lower(),
            next="make the file readable by the user that runs the server",
        ) from error


class ReloadingTls:
    """A TLS configuration that reloads its files, for a server that outlives them.

    `on_reload` is called whenever the files change. It receives None if they were loaded, and the
    error otherwise.
    """

    def __init__(self, files: TlsFiles, on_reload: Callable[[SteadError | None], None]) -> None:
        """Load the files, raising the same errors as `TlsFiles.create_context`."""
        self.files = files
        self._on_reload = on_reload
        self._fingerprints = self._read_fingerprints()
        self._context = files.create_context()
        self._expires_at = read_expiry(files.certificate)

    def get_context(self) -> ssl.SSLContext:
        """Return the context for the next connection, reloading the files if they changed."""
        if (fingerprints := self._read_fingerprints()) != self._fingerprints:
            self._fingerprints = fingerprints
            try:
                self._context = self.files.create_context()
            except SteadError as error:
                # Perhaps only one of the two files has been replaced so far. Replacing the other
                # triggers another reload.
                self._on_reload(error)
            else:
                self._expires_at = read_expiry(self.files.certificate)
                self._on_reload(None)
        return self._context

    @property
    def expires_at(self) -> float:
        """The certificate's expiry as a Unix timestamp, or 0 if it cannot be read."""
        # Check for a renewed certificate, in case no connection has triggered a reload.
        self.get_context()
        return self._expires_at

    def _read_fingerprints(self) -> list[tuple[int, int, int] | None]:
        """Return a fingerprint of the files, following symlinks.

        It changes when a file is replaced or written, or when its owner or mode changes.
        """
        fingerprints: list[tuple[int, int, int] | None] = []
        for path in self.files.paths:
            fingerprints.append(None)
            with suppress(OSError):
                status = os.stat(path)  # noqa: PTH116  twice as fast as Path.stat
                fingerprints[-1] = (status.st_ino, status.st_ctime_ns, status.st_size)
        return fingerprints


# The functions below extract what `ssl` does not report: the expiry date, and the reason why a PEM
# file was rejected.


def check_pem_format(path: Path) -> None:
    """Raise FormatError if a PEM file's encoding or layout is unreadable for OpenSSL.

    OpenSSL's own error does not reveal problems such as indentation or badly concatenated files.
    """
    with path.open("rb") as file:
        text = decode_text(file.read(MIB), subject=str(path), file=str(path))
    if "\r" in text and "\n" not in text:
        command = (
            f"tr '\\r' '\\n' < {shlex.quote(str(path))} > new.pem && mv new.pem "
            f"{shlex.quote(str(path))}"
        )
        raise FormatError(str(path), "has CR (classic Mac OS) line endings", next=command)
    if not text.strip():
        raise FormatError(str(path), "is empty")
    begin_lines = re.findall("^ *-----BEGIN ", text, re.MULTILINE)
    end_lines = re.findall("-----END .*-----", text)
    if len(begin_lines) > len(end_lines):
        raise FormatError(
            str(path),
            "is truncated: the last PEM block has no END line",
            next="copy the whole file again",
        )
    for number, line in enumerate(text.splitlines(), 1):
        if PEM_DELIMITER not in line:
            continue
        for character in line:
            if character in LOOKALIKES:
                description, advice = LOOKALIKES[character]
                raise FormatError(str(path), f"line {number} has {description}", next=advice)
        if line.count(PEM_DELIMITER) != 2:
            cause = (
                f"line {number} contains both the end of one PEM block and the start of the next"
            )
            raise FormatError(str(path), cause, next="add a line break after each -----END …-----")
        if not (line.startswith(PEM_DELIMITER) and line.rstrip().endswith(PEM_DELIMITER)):
            raise FormatError(
                str(path),
                f"line {number} is indented or contains extra text",
                next="remove the indentation and any text around the BEGIN and END markers",
            )


def no_password() -> str:
    """Return an empty password for `load_cert_chain`.

    Without this callback, OpenSSL would block while prompting for an encrypted key's password.
    """
    return ""


def has_password(key: Path) -> bool:
    """Return whether a private key is encrypted."""
    return b"ENCRYPTED" in key.read_bytes()[:MIB]


def read_expiry(path: Path) -> float:
    """Return the Unix time at which a PEM file's first certificate expires.

    Return 0 if the expiry date cannot be read.
    """
    try:
        text = path.read_text(encoding="ascii", errors="replace")
        begin = text.index(ssl.PEM_HEADER)
        end = text.index(ssl.PEM_FOOTER) + len(ssl.PEM_FOOTER)
        return parse_expiry(ssl.PEM_cert_to_DER_cert(text[begin:end]))
    except OSError, ValueError, FormatError:
        return 0.0


def parse_expiry(der: bytes) -> float:
    """Return an X.509 certificate's expiry as a Unix timestamp, or raise FormatError."""
    try:
        _, certificate, _ = _read_der_element(der)
        _, tbs_certificate, _ = _read_der_element(certificate)
        tag, _, rest = _read_der_element(tbs_certificate)
        fields = rest if tag == VERSION_TAG else tbs_certificate
        for _ in range(3):  # Skip the serial number, the algorithm and the issuer.
            _, _, fields = _read_der_element(fields)
        _, validity, _ = _read_der_element(fields)
        _, _, after = _read_der_element(validity)  # Skip the start of the validity period.
        tag, not_after, _ = _read_der_element(after)
        return _parse_time(not_after.decode("ascii"), has_short_year=tag == UTC_TIME_TAG)
    except (IndexError, ValueError) as error:
        raise FormatError("certificate", "has no readable expiry date") from error


def _read_der_element(data: bytes) -> tuple[int, bytes, bytes]:
    """Return the tag and contents of the first DER element, and the remaining data."""
    length = data[1]
    start = 2
    # If the high bit is set, the other bits say how many of the following bytes hold the length.
    if length & 0x80:
        start = 2 + (length & 0x7F)
        length = int.from_bytes(data[2:start], "big")
    if start + length > len(data):
        raise ValueError("the DER element is truncated")
    return data[0], data[start : start + length], data[start + length :]


def _parse_time(text: str, *, has_short_year: bool) -> float:
    if has_short_year:
        text = ("20" if text[:2] < "50" else "19") + text
    return datetime.strptime(text, "%Y%m%d%H%M%SZ").replace(tzinfo=UTC).timestamp()
