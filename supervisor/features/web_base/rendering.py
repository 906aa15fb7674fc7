"""Render templates into HTTP responses.

Everything that hosts report is treated as plain text. Control characters and markup are escaped,
and long strings are truncated.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

import msgspec
from aiohttp import web
from markupsafe import Markup, escape

from steadlib.cli.text_layout import escape_controls
from steadlib.errors import NotFoundError
from steadlib.listing import summarize_names
from steadlib.web.pages import HEADERS, STATIC, Pages, ago, shortened, static_file
from supervisor.base import clock
from supervisor.health.summaries import groups_overview
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.service_level import get_service_level
from supervisor.model.verdict import (
    ServiceVerdict,
    judge_main_process,
    judge_service,
    label_state,
    list_notes,
)

NAMED_HOSTS_MAX: Final = 5  # The maximum number of hosts named in a confirmation prompt.
# The maximum length of a value in characters. A hook may write a megabyte of output.
TEXT_MAX: Final = 2000
LOG_TEXT_MAX: Final = 200_000


@lru_cache(maxsize=1)
def _load_templates() -> Pages:
    functions: dict[str, Callable[..., Any]] = {
        "log_text": escape_log,
        "plain": sanitize_text,
        "names": format_hostnames,
        "short": groups_overview.shorten_release,
        "stamp": clock.format_timestamp,
        "since": format_relative_time,
        "service_level": lambda row: get_service_level(row).label,
        "state_word": format_state,
        "notes": list_notes,
        "as_json": as_json,
        "random_id": lambda: secrets.token_hex(16),
    }
    return Pages(
        *sorted(Path(__file__).parents[1].glob("*/templates")),
        base="",
        site="Stead",
        helpers=functions,
        text=sanitize_text,
    )


def format_state(row: ServiceRow) -> str:
    """Return the label for a service's state.

    A scheduled job whose last run failed gets its own label, because otherwise only the color would
    show the failure.
    """
    if row.state == "scheduled" and judge_service(row) is ServiceVerdict.JOB_FAILED:
        return str(ServiceVerdict.JOB_FAILED)
    return label_state(row.state, judge_main_process(row))


def sanitize_text(value: Any) -> Any:
    """Escape control characters in a string and truncate it if it is too long.

    Templates apply this function to every value.
    """
    if type(value) is not str or (len(value) <= TEXT_MAX and value.isprintable()):
        return value
    return escape_controls(shortened(value, TEXT_MAX))


def escape_log(text: str) -> Markup:
    """HTML-escape the end of a log that `SafeOutputDecoder` has already cleaned up."""
    return escape(text[-LOG_TEXT_MAX:])


def format_hostnames(hostnames: Sequence[str]) -> str:
    """Format a list of hostnames, showing only the first few if there are many."""
    return summarize_names(hostnames, limit=NAMED_HOSTS_MAX)


def as_json(value: object) -> str:
    """Format a value of a group's configuration as JSON. None means that the group sets none."""
    return "(package default)" if value is None else json.dumps(value, ensure_ascii=False)


def format_relative_time(stamp: str, now_us: int) -> str:
    """Format a timestamp as a human-readable relative time."""
    return ago(round(datetime.fromisoformat(stamp).timestamp() * 1e6), now_us)


def render_page(template: str, values: Mapping[str, object], status: int = 200) -> web.Response:
    text = _load_templates().render(template, {"now_us": round(clock.wall() * 1e6), **values})
    return _build_response(text, "text/html", status)


def render_json(value: object) -> web.Response:
    return _build_response(msgspec.json.encode(value).decode(), "application/json", 200)


def _build_response(text: str, content_type: str, status: int) -> web.Response:
    # The Back button would show a stored page as if it were current, with any secret in its forms.
    headers = {**HEADERS, "Cache-Control": "no-store", "Server": "stead"}
    response = web.Response(text=text, status=status, content_type=content_type, headers=headers)
    response.force_close()
    return response


def see_other(target: str) -> web.Response:
    response = web.Response(
        status=303, headers={"Location": target, "Cache-Control": "no-store", "Server": "stead"}
    )
    response.force_close()
    return response


def serve_static(name: str) -> web.Response:
    if name not in STATIC:
        raise NotFoundError("this file", "does not exist")
    asset = static_file(name)
    headers = {
        "Cache-Control": "public, max-age=31536000, immutable",
        "Server": "stead",
        "X-Content-Type-Options": "nosniff",
    }
    response = web.Response(body=asset.body, content_type=asset.content_type, headers=headers)
    response.force_close()
    return response
