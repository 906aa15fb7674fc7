"""Tests for passing the caller's environment variables to build steps, and for redacting them."""

from __future__ import annotations

from builder.execution.sandbox.passed_variables import (
    RedactingWriter,
    get_certificate_paths,
    select_passed_variables,
)


def test_only_named_variables_and_studio_secrets_are_passed() -> None:
    """A plan can neither request the publishing token nor override the build's own variables."""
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
    output = RedactingWriter(sink, {"TOKEN": "secret-value", "SHORT": "a"})
    for piece in (b"a secr", b"et-val", b"ue and sec", b"ond secret"):
        output.write(piece)
    output.close()
    assert sink.text == b"a [TOKEN] and second secret"
