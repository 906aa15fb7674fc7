"""Tests of delivering events to signed webhooks and to command hooks.

`send_each` stops at the first failure and returns the accepted events and the error. `SECRET`
encodes the key `b"k" * 24`.
"""

from __future__ import annotations

import base64
import hmac
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
from aiohttp import web
from msgspec.structs import replace

from steadlib.recovery import Recovery, classify_error
from supervisor.features.notifications.core.events import EventKind
from supervisor.features.notifications.message import (
    RESOLVED_TEMPLATES,
    TEMPLATES,
    build_body,
    build_signature_headers,
    derive_signing_keys,
    describe_event,
    message_id,
)
from supervisor.features.notifications.webhook import CommandHook, Webhook, send_each
from supervisor.model.symptom import IncidentKind
from tests.support.forward_proxy import forward_proxy
from tests.support.supervisor.webhook_events import DETAIL, EVENTS, SECRET
from tests.support.waiting import until_async

HOST_LOST = next(event for event in EVENTS if event.kind is EventKind.HOST_LOST)


@asynccontextmanager
async def run_receiver(
    *statuses: int,
) -> AsyncIterator[tuple[str, list[tuple[dict[str, str], bytes]]]]:
    """Serve these HTTP statuses in order, and yield the URL and the list of received requests."""
    requests, remaining = list[tuple[dict[str, str], bytes]](), iter(statuses)

    async def handle(request: web.BaseRequest) -> web.Response:
        requests.append((dict(request.headers), await request.read()))
        return web.Response(status=next(remaining), headers={"Location": "http://127.0.0.1:1/"})

    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    site = web.TCPSite(runner, "127.0.0.1", 0)
    await site.start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}/hook", requests
    finally:
        await runner.cleanup()


@pytest.mark.asyncio
async def test_request_has_a_standard_webhooks_signature() -> None:
    """The signature is an HMAC-SHA256 of the ID, the timestamp and the body."""
    async with run_receiver(200, 204) as (url, requests):
        assert await send_each(Webhook(url, SECRET, ring="prod"), EVENTS[:2]) == (EVENTS[:2], None)
    headers, content = requests[0]
    signed_content = f"{headers['webhook-id']}.{headers['webhook-timestamp']}.".encode() + content
    assert (
        headers["webhook-signature"]
        == "v1," + base64.b64encode(hmac.digest(b"k" * 24, signed_content, "sha256")).decode()
    )
    value = json.loads(content)
    assert (value["type"], value["data"]["ring"], value["timestamp"]) == (
        "rollout started",
        "prod",
        "2027-01-15T08:00:00Z",
    )


@pytest.mark.asyncio
@pytest.mark.parametrize("status", [302, 404, 429, 500])
async def test_failed_delivery_is_retried_with_the_same_id(status: int) -> None:
    async with run_receiver(200, status, 200) as (url, requests):
        accepted, error = await send_each(Webhook(url, SECRET, ring="prod"), EVENTS)
        assert accepted == EVENTS[:1]
        assert str(error) == f"webhook returned HTTP {status}"
        assert classify_error(error) is (
            Recovery.TRANSIENT if status in (429, 500) else Recovery.PERMANENT
        ), "after a permanent error, another host may still succeed"
        assert (await send_each(Webhook(url, SECRET, ring="prod"), EVENTS[1:2]))[0] == EVENTS[1:2]
    assert (
        requests[1][0]["webhook-id"] == requests[2][0]["webhook-id"] != requests[0][0]["webhook-id"]
    )


@pytest.mark.asyncio
async def test_unreachable_url_returns_an_error() -> None:
    accepted, error = await send_each(Webhook("http://127.0.0.1:1/", SECRET, ring=""), EVENTS)
    assert accepted == []
    assert "cannot be reached" in str(error)


def test_every_event_kind_has_a_message_template() -> None:
    assert {*TEMPLATES, EventKind.RESOLVED} == set(EventKind)
    assert set(RESOLVED_TEMPLATES) == {
        EventKind.HOST_LOST,
        *(EventKind(str(kind)) for kind in IncidentKind),
    }
    for event in EVENTS:
        assert "{" not in describe_event(event)
        assert json.loads(build_body(event, "prod"))["text"] == describe_event(event)
    assert (
        build_signature_headers("plain text", "a", 1.0, b"")["webhook-signature"]
        != build_signature_headers(SECRET, "a", 1.0, b"")["webhook-signature"]
    )


@pytest.mark.parametrize("kind", [EventKind.CERTIFICATE, EventKind.BACKUP, EventKind.DEGRADED])
def test_a_problem_of_a_whole_group_is_described_without_a_host(kind: EventKind) -> None:
    detail = {key: value for key, value in DETAIL.items() if key != "host"}
    assert "exit code 1" in describe_event(replace(EVENTS[0], kind=kind, detail=detail))
    resolved = replace(EVENTS[0], kind=EventKind.RESOLVED, detail={**detail, "event": str(kind)})
    assert "no longer reported" in describe_event(resolved)


@pytest.mark.parametrize(
    ("secret", "expected_keys"),
    [
        (SECRET, [b"k" * 24]),
        (SECRET.removeprefix("whsec_"), [SECRET.removeprefix("whsec_").encode(), b"k" * 24]),
        ("whsec_" + base64.b64encode(b"k" * 25).decode().rstrip("="), [b"k" * 25]),
        ("plain text", [b"plain text"]),
        ("password", [b"password"]),  # Valid base64, but too short for a key.
        ("whsec_plain text", [b"whsec_plain text"]),
        ("gr\u00fc\u00dfe", ["gr\u00fc\u00dfe".encode()]),
    ],
)
def test_signing_keys_are_derived_with_or_without_the_whsec_prefix(
    secret: str, expected_keys: list[bytes]
) -> None:
    """Receiver libraries decode both forms, and accept a message if any signature matches."""
    assert derive_signing_keys(secret) == expected_keys
    assert len(
        build_signature_headers(secret, "a", 1.0, b"")["webhook-signature"].split(" ")
    ) == len(expected_keys)


@pytest.mark.asyncio
async def test_chat_markup_is_escaped_in_the_text_but_not_in_the_data() -> None:
    """Slack treats `<!channel>` as a mention and `<b>` as a link."""
    event = replace(
        EVENTS[0], kind=EventKind.HALTED, detail={**DETAIL, "because": "<!channel> a && b"}
    )
    async with run_receiver(200) as (url, requests):
        await send_each(Webhook(url, SECRET, ring=""), [event])
    value = json.loads(requests[0][1])
    assert value["text"].endswith("is halted: &lt;!channel&gt; a &amp;&amp; b")
    assert value["data"]["because"] == "<!channel> a && b"
    assert json.loads(build_body(event, ""))["text"].endswith("is halted: <!channel> a && b")


def test_message_id_identifies_one_occurrence_of_an_event() -> None:
    """Receivers use the ID to discard duplicates."""
    assert message_id(replace(HOST_LOST, detail={})) == message_id(HOST_LOST)
    assert message_id(replace(HOST_LOST, at=HOST_LOST.at + 1)) != message_id(HOST_LOST)
    assert len({message_id(event) for event in EVENTS}) == len(EVENTS)


@pytest.mark.asyncio
async def test_command_hook_receives_the_event_on_stdin(tmp_path: Path) -> None:
    hook = tmp_path / "hook"
    hook.write_text(
        '#!/bin/sh\nif [ "$STEAD_EVENT" = "host lost" ]; then echo "no pager" >&2; exit 3; fi\n'
        f"cat >> {tmp_path}/got\n"
    )
    hook.chmod(0o755)
    accepted, error = await send_each(
        CommandHook(str(hook), ring="prod"), [EVENTS[0], HOST_LOST, EVENTS[1]]
    )
    assert (accepted, str(error)) == (EVENTS[:1], f"{hook} exited with code 3: no pager")
    assert (tmp_path / "got").read_bytes() == build_body(EVENTS[0], "prod")
    _, error = await send_each(CommandHook(str(tmp_path / "none"), ring=""), EVENTS)
    assert "cannot be started: No such file" in str(error)


@pytest.mark.slow
@pytest.mark.asyncio
async def test_background_process_of_a_command_hook_keeps_running(tmp_path: Path) -> None:
    """mailx, s-nail and dma deliver mail in the background.

    The process must survive even if it prints output or the hook fails.
    """
    hook, trigger = tmp_path / "hook", tmp_path / "go"
    mailer = (
        f"until test -e {trigger}; do sleep 0.02; done; echo sends; "
        f"mv {tmp_path}/mail {tmp_path}/sent"
    )
    hook.write_text(
        f'#!/bin/sh\ncat > {tmp_path}/mail\n({mailer}) &\n[ "$STEAD_EVENT" != "host lost" ]\n'
    )
    hook.chmod(0o755)
    for event in (EVENTS[0], HOST_LOST):
        accepted, _ = await send_each(CommandHook(str(hook), ring="prod"), [event])
        # Only the first event is accepted, because the hook fails for HOST_LOST.
        assert accepted == [event][: event is EVENTS[0]]
        trigger.touch()
        await until_async("the hook has run", (tmp_path / "sent").exists)
        assert (tmp_path / "sent").read_bytes() == build_body(event, "prod")
        trigger.unlink()
        (tmp_path / "sent").unlink()


@pytest.mark.asyncio
async def test_webhook_uses_the_http_proxy(monkeypatch: pytest.MonkeyPatch) -> None:
    """Many hosts can only reach the internet through a proxy."""
    async with run_receiver(200) as (url, requests):
        with forward_proxy() as proxy:
            proxy.names["hooks.invalid"] = (
                "127.0.0.1",
                int(url.rpartition(":")[2].partition("/")[0]),
            )
            monkeypatch.setenv("HTTP_PROXY", proxy.url)
            assert await send_each(
                Webhook("http://hooks.invalid/secret", SECRET, ring="prod"), EVENTS[:1]
            ) == (EVENTS[:1], None)
            monkeypatch.setenv("HTTP_PROXY", "socks5://ann:secret@h")
            _, error = await send_each(
                Webhook("http://hooks.invalid/secret", SECRET, ring="prod"), EVENTS[:1]
            )
    assert len(requests) == 1
    assert "HTTP_PROXY is not a valid HTTP proxy URL" in str(error)
    assert "secret" not in str(error)
