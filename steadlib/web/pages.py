"""Render web pages from templates, and provide their static files.

Every value is escaped. A page loads nothing from other hosts, and runs only the scripts in this
package. Every page and form works without JavaScript. The components define the content of their
own pages.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from jinja2 import Environment, FileSystemLoader, StrictUndefined
from msgspec import Struct

from steadlib.sizes import format_size
from steadlib.version import VERSION

HERE: Final = Path(__file__).parent
STATIC: Final = {
    "stead.css": "text/css",
    "stead.js": "text/javascript",
    "live.js": "text/javascript",
    # Unmodified htmx 4.0.2. Its licence (Zero-Clause BSD) has no conditions.
    "htmx.min.js": "text/javascript",
    "icon.svg": "image/svg+xml",
}
HEADERS: Final = {
    "Content-Security-Policy": (
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; "
        "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "same-origin",
    "Cache-Control": "private, no-cache",
    "Vary": "Cookie, HX-Request",
}
# A `str.translate` table that removes Unicode's bidirectional embeddings, overrides and isolates.
_DIRECTIONS: Final = dict.fromkeys((*range(0x202A, 0x202F), *range(0x2066, 0x206A)))
SECOND_US: Final = 1_000_000
_UNITS: Final = (
    ("year", 31_536_000),
    ("month", 2_592_000),
    ("day", 86_400),
    ("hour", 3600),
    ("minute", 60),
)


class StaticFile(Struct, frozen=True):
    body: bytes
    content_type: str
    version: str  # A content hash, which lets browsers cache the file.


@lru_cache(maxsize=len(STATIC))
def static_file(name: str) -> StaticFile:
    """Load a static file, or raise KeyError if its name is not in STATIC."""
    content_type = STATIC[name]
    body = (HERE / "static" / name).read_bytes()
    return StaticFile(body, content_type, hashlib.blake2b(body, digest_size=6).hexdigest())


def ago(at_us: int, now_us: int) -> str:
    """Format a relative time, such as `3 hours ago` or `in 2 days`."""
    seconds = abs(now_us - at_us) // SECOND_US
    for unit, length in _UNITS:
        if seconds >= length:
            count = seconds // length
            amount = f"{count} {unit}s" if count > 1 else f"{count} {unit}"
            return f"{amount} ago" if at_us < now_us else f"in {amount}"
    return "just now" if at_us <= now_us else "in a moment"


def exact_time(at_us: int) -> str:
    """Format a timestamp in UTC, to the second."""
    return f"{datetime.fromtimestamp(at_us // SECOND_US, UTC):%Y-%m-%d %H:%M:%S} UTC"


def iso_time(at_us: int) -> str:
    """Format a timestamp in ISO 8601, for programs that read the page."""
    return f"{datetime.fromtimestamp(at_us // SECOND_US, UTC):%Y-%m-%dT%H:%M:%SZ}"


def shortened(text: str, max_length: int = 20_000) -> str:
    """Truncate long text, and append the number of omitted characters."""
    if len(text) <= max_length:
        return text
    return f"{text[:max_length]}\n… and {len(text) - max_length:,} more characters"


def in_order(value: Any) -> Any:
    """Remove bidirectional control characters, which could disguise one text as another."""
    return value.translate(_DIRECTIONS) if isinstance(value, str) and not value.isascii() else value


class Pages:
    """The page templates of one component, which extend `layout.html`.

    `base` is the prefix of all URL paths, and `site` is the component's name. The functions in
    `helpers` are available as both globals and filters. `text` transforms each value before it is
    escaped.
    """

    def __init__(
        self,
        *template_dirs: Path,
        base: str,
        site: str,
        helpers: Mapping[str, Callable[..., Any]] | None = None,
        text: Callable[[Any], Any] | None = None,
    ) -> None:
        self._environment = Environment(
            loader=FileSystemLoader([*template_dirs, HERE / "templates"]),
            autoescape=True,
            finalize=in_order if text is None else lambda value: in_order(text(value)),
            undefined=StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
        )
        self._environment.filters |= {
            function.__name__: function
            for function in (ago, exact_time, iso_time, format_size, shortened)
        }
        self._environment.globals |= {
            "base": base,
            "site": site,
            "static": self._static_url,
            "version": VERSION,
        }
        self._environment.filters |= dict(helpers or {})
        self._environment.globals |= dict(helpers or {})
        self._base = base

    def _static_url(self, name: str) -> str:
        return f"{self._base}/static/{name}?v={static_file(name).version}"

    def render(self, template: str, values: Mapping[str, object]) -> str:
        return self._environment.get_template(template).render(values)

    def precompile(self) -> None:
        """Compile all templates in advance, because compiling is slower than rendering.

        This method can run in any thread.
        """
        for name in self._environment.list_templates(["html"]):
            self._environment.get_template(name)
