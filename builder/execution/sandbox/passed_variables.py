"""Pass selected variables, such as certificate paths, proxies and secrets, to build steps.

A plan requests variables with `pass_env`, and the caller with `--pass-env`. A variable named
`HAB_STUDIO_SECRET_NAME` is always passed, as `NAME`. The values are redacted from the steps' logs.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from steadlib.linux.child_process import Sink

SECRET_PREFIX: Final = "HAB_STUDIO_SECRET_"  # noqa: S105  a name prefix, not a secret
# These tokens would allow a plan to publish packages.
DEPOT_TOKENS: Final = ("STEAD_TOKEN", "HAB_AUTH_TOKEN")
# These variables are never passed from the caller.
RESERVED_VARIABLES: Final = (
    "HAB_BINLINK_DIR",
    "HAB_ORIGIN",
    "HOME",
    "LC_ALL",
    "PATH",
    "PWD",
    "STUDIO_TYPE",
    "TERM",
    "TERMINFO",
    *DEPOT_TOKENS,
)
# These variables hold certificate paths, which are mounted in the sandbox.
CERTIFICATE_VARIABLES: Final = (
    "AWS_CA_BUNDLE", "CARGO_HTTP_CAINFO", "CURL_CA_BUNDLE", "GIT_SSL_CAINFO", "NODE_EXTRA_CA_CERTS",
    "PIP_CERT", "REQUESTS_CA_BUNDLE", "SSL_CERT_DIR", "SSL_CERT_FILE",
)  # fmt: skip
# The minimum length of a redacted value. Shorter values would match too much ordinary text.
REDACTED_MIN: Final = 6


def select_passed_variables(names: Collection[str], environ: Mapping[str, str]) -> dict[str, str]:
    """Return the caller's variables that should be passed to the steps."""
    secrets = {
        name.removeprefix(SECRET_PREFIX): value
        for name, value in environ.items()
        if name.startswith(SECRET_PREFIX) and name != SECRET_PREFIX
    }
    requested = {name: environ[name] for name in names if name in environ}
    return {
        name: value
        for name, value in (secrets | requested).items()
        if name not in RESERVED_VARIABLES
    }


def get_certificate_paths(variables: Mapping[str, str]) -> list[str]:
    """Return the certificate paths that the passed variables refer to."""
    return [
        value
        for name, value in variables.items()
        if name in CERTIFICATE_VARIABLES and value.startswith("/")
    ]


class RedactingWriter:
    """An output filter that redacts variable values, even if they are split across writes."""

    def __init__(self, sink: Sink, variables: Mapping[str, str]) -> None:
        self.sink = sink
        self.pending = b""  # Output that is held back because it may be the start of a value.
        placeholders = {
            value.encode("utf-8", "surrogateescape"): f"[{name}]".encode()
            for name, value in variables.items()
        }
        self.values = {
            value: placeholder
            for value, placeholder in placeholders.items()
            if len(value) >= REDACTED_MIN
        }

    def write(self, data: bytes, /) -> None:
        data = self.pending + data
        self.pending = b""
        for value, placeholder in self.values.items():
            data = data.replace(value, placeholder)
        partial_length = max(
            (measure_partial_match(data, value) for value in self.values), default=0
        )
        if partial_length:
            data, self.pending = data[:-partial_length], data[-partial_length:]
        self.sink.write(data)

    def close(self) -> None:
        """Flush any bytes that were held back as the possible start of a value."""
        if self.pending:
            self.sink.write(self.pending)
            self.pending = b""


def measure_partial_match(data: bytes, value: bytes) -> int:
    """Return the length of the longest suffix of `data` that is a proper prefix of `value`."""
    for length in range(min(len(data), len(value) - 1), 0, -1):
        if data.endswith(value[:length]):
            return length
    return 0
