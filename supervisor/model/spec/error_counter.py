"""Read a Prometheus counter that a rollout watches for a service without the reverse proxy."""

from __future__ import annotations

import math
import re
from contextlib import suppress
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError

# Matches `jobs_failed_total@9102` or `http_requests_total{code="500"}@8080/internal/metrics`.
COUNTER_PATTERN: Final = re.compile(
    r"(?P<name>[A-Za-z_:][\w:]{0,200})(?:\{(?P<label>\w{1,100}=\"[^\"\n]{0,100}\")\})?"
    r"@(?P<port>\d{1,5})(?P<path>/[\w./-]{0,200})?",
    re.ASCII,
)
LABEL_PATTERN: Final = re.compile(r'(\w+)[ \t]*=[ \t]*("(?:[^"\\]|\\.)*")')


class ErrorCounter(Struct, frozen=True):
    """A counter that the service exposes on a local port, optionally restricted to one label."""

    name: str
    label: str
    port: int
    path: str

    @classmethod
    def parse(cls, text: object, subject: str) -> ErrorCounter:
        match = COUNTER_PATTERN.fullmatch(text) if isinstance(text, str) else None
        if match is None or not 0 < int(match["port"]) < 65536:
            raise FormatError(
                f"{subject} {text!r}",
                "is not in the format NAME@PORT[/PATH]",
                next='use a value such as failures_total@9102 or requests{code="500"}@80/metrics',
            )
        path = match["path"] or "/metrics"
        return cls(match["name"], match["label"] or "", int(match["port"]), path)

    def read(self, exposition: str) -> float | None:
        """Return the sum of the matching samples in Prometheus's text format.

        Return None if the metric has no sample. A counter with labels usually has none until it is
        first incremented.
        """
        pattern = rf"^[ \t]*{re.escape(self.name)}(?:[ \t]*\{{(.*)\}}[ \t]*|[ \t]+)(\S+)"
        samples = re.findall(pattern, exposition, re.MULTILINE)
        total = 0.0
        for labels, text in samples:
            if not self.label or self.label in map("=".join, LABEL_PATTERN.findall(labels)):
                with suppress(ValueError):
                    total += value if math.isfinite(value := float(text)) else 0.0
        return total if samples else None
