"""Deliver events to a webhook or to a local program.

Events are delivered sequentially, with one request or program run each. A 2xx response or exit code
0 means that the event was accepted. After any other result, including a redirect, the notifier
retries (see notifier.py).
"""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from steadlib.background import import_in_thread
from steadlib.errors import SteadError, UnavailableError
from steadlib.http.network_error import describe_network_error
from steadlib.http.proxy import choose_proxy
from steadlib.linux.account import get_current_account
from steadlib.recovery import Recovery, classify_status
from supervisor.base import clock
from supervisor.features.notifications import message
from supervisor.features.notifications.core import chat
from supervisor.features.notifications.core.error_response import READ_MAX, quote_error_response
from supervisor.features.notifications.core.events import Event
from supervisor.service.run import hook_runner

DELIVERY_TIMEOUT_S: Final = 15.0  # The timeout for a webhook request or a notification program.
# A delivery function raises UnavailableError on failure.
Deliver = Callable[[Event], Awaitable[None]]
# The HTTP statuses with which a receiver rejects the payload format.
BAD_PAYLOAD_STATUSES = (400, 415, 422)


async def send_each(
    deliver: Deliver, events: Sequence[Event]
) -> tuple[list[Event], SteadError | None]:
    """Deliver events until one fails. Return the accepted events and the error, if any."""
    accepted = list[Event]()
    for event in events:
        try:
            await deliver(event)
        except SteadError as error:
            return accepted, error
        accepted.append(event)
    return accepted, None


class Webhook:
    """A callable that posts an event to a URL, signed with `secret`."""

    def __init__(self, url: str, secret: str, *, ring: str) -> None:
        self._url, self._secret, self._ring = url, secret, ring

    async def __call__(self, event: Event) -> None:
        payload_format = chat.detect_format(self._url)
        if payload_format is chat.PayloadFormat.GENERIC:
            content = message.build_body(event, self._ring, escape_markup=True)
        else:
            content = chat.build_payload(payload_format, message.describe_event(event))
        headers = message.build_signature_headers(
            self._secret, message.message_id(event), clock.wall(), content
        )
        try:
            status, error_body = await post(chat.build_request_url(self._url), content, headers)
        except OSError as error:
            raise UnavailableError(
                "webhook",
                f"cannot be reached: {describe_network_error(error)}",
                next="check the webhook URL",
            ) from None
        if not 200 <= status < 300:
            recovery = classify_status(status) if status >= 400 else Recovery.PERMANENT
            cause = f"returned HTTP {status}"
            if quoted_body := quote_error_response(error_body, self._url):
                cause += f": {quoted_body}"
            advice = "check the webhook server's log"
            if status in BAD_PAYLOAD_STATUSES:
                advice = (
                    f"check the URL; the payload format was {payload_format}, and you can append "
                    "#format=NAME to select another"
                )
            raise UnavailableError(
                "webhook", cause, next=advice, code=str(status), recovery=recovery
            )


async def post(url: str, content: bytes, headers: Mapping[str, str]) -> tuple[int, bytes]:
    """Post JSON and return the status and, for an error response, the start of its body.

    Raise OSError if the request fails.
    """
    await import_in_thread("steadlib.http.session")
    import aiohttp

    from steadlib.http.session import as_os_error, new_session, read_all

    proxy = choose_proxy(url, os.environ)
    body = b""
    headers = {**headers, "Content-Type": "application/json", "User-Agent": "stead"}
    try:
        async with (
            new_session(
                timeout=aiohttp.ClientTimeout(total=DELIVERY_TIMEOUT_S), headers=headers
            ) as session,
            session.post(
                url, data=content, proxy=proxy.url if proxy else None, allow_redirects=False
            ) as response,
        ):
            if response.status >= 300:
                with suppress(aiohttp.ClientError, TimeoutError):  # The status alone is enough.
                    body = await read_all(response.content, READ_MAX)
            return response.status, body
    except aiohttp.ClientError as error:
        raise as_os_error(error, proxy) from error


class CommandHook:
    """A callable that runs the program at `path` with the message on its standard input.

    The program may leave a background process such as a mailer running (see leftover_processes.py).
    """

    def __init__(self, path: str, *, ring: str) -> None:
        self._path, self._ring = path, ring

    async def __call__(self, event: Event) -> None:
        environ = {
            "PATH": os.environ.get("PATH", os.defpath),
            "STEAD_EVENT": str(event.kind),
            "STEAD_EVENT_ID": message.message_id(event),
        }
        outcome = await hook_runner.run(
            [self._path],
            name="notification",
            account=get_current_account(),
            env=environ,
            cwd=Path("/"),
            log=None,
            timeout_s=DELIVERY_TIMEOUT_S,
            stdin=message.build_body(event, self._ring),
            new_session=True,
        )
        if not outcome.ok:
            advice = ""
            if outcome.code is None:
                advice = (
                    "check that the program exists, is executable and exits within "
                    f"{DELIVERY_TIMEOUT_S:g} s"
                )
            raise UnavailableError(self._path, outcome.reason, next=advice)
