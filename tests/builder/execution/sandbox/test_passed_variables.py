"""Tests for passing the caller's environment variables to build steps, and for redacting them."""

from __future__ import annotations

from builder.execution.sandbox.passed_variables import (
    RedactingWriter,
    get_certificate_paths,
    select_passed_variables,
)


def test_only_named_variables_and_studio_secrets_are_passed() -> None:
    """As in Habitat's studio (its build environment), HAB_STUDIO_SECRET_X is passed as X.

    The publishing token STEAD_TOKEN is never passed, and the build's own PATH cannot be overridden.
    """
    environ = {
        "HTTPS_PROXY": "http://proxy",
        "HAB_STUDIO_SECRET_PATH": "/x",
        "HAB_STUDIO_SECRET_KEY": "k",
        "STEAD_TOKEN": "t",
        "A": "a",
    }
    assert select_passed_variables(["HTTPS_PROXY", "STEAD_TOKEN", "MISSING"], environ) == {
        "HTTPS_PROXY": "http://proxy",
        "KEY": "k",
    }
    # Only absolute paths in certificate variables count as certificate files.
    assert get_certificate_paths(
        {"SSL_CERT_FILE": "/ca.pem", "PIP_CERT": "relative", "HTTPS_PROXY": "/x"}
    ) == ["/ca.pem"]


def test_secret_split_across_writes_is_redacted() -> None:
    """Text that only matches the start of a secret is written unchanged."""

    class Sink:
        text = b""

        def write(self, data: bytes, /) -> None:
            self.text += data

    sink = Sink()
    # The value of SHORT is too short to be redacted.
    output = RedactingWriter(sink, {"TOKEN": "secret-value", "SHORT": "a"})
    for piece in (b"a secr", b"et-val", b"ue and sec", b"ond secret"):
        output.write(piece)
    output.close()
    assert sink.text == b"a [TOKEN] and second secret"
