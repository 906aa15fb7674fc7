"""Tests of webhook payloads for chat services.

Each `accept_*` function checks a payload against the service's documented rules and returns the
text that it would display.
"""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

import pytest
from aiohttp import web
from msgspec.structs import replace

from steadlib.errors import FormatError, UnavailableError
from supervisor.features.notifications.core.chat import detect_format
from supervisor.features.notifications.message import validate_webhook_url
from supervisor.features.notifications.webhook import Webhook
from tests.support.supervisor.webhook_events import DETAIL, EVENTS, SECRET

MATTERMOST_ID = "k3m9x7q2w8e5r1t6y4u0i2o3pa"
MENTIONS = "<!channel> <users/all> @all (@here) @everyone "
Query = Mapping[str, str]


def accept_slack(payload: dict[str, Any], size: int, query: Query) -> str:
    assert payload.keys() <= {"text", "blocks", "attachments", "thread_ts", "mrkdwn"}
    assert len(payload["text"]) <= 40_000
    assert "<" not in payload["text"], "control sequence"
    return payload["text"]


def accept_mattermost(payload: dict[str, Any], size: int, query: Query) -> str:
    assert payload.get("type", "custom_").startswith("custom_"), (
        "model.post.is_valid.type.app_error"
    )
    assert len(payload["text"]) <= 16_383
    assert not re.search(r"@(all|here|channel)|<!", payload["text"]), "mention"
    return payload["text"]


def accept_discord(payload: dict[str, Any], size: int, query: Query) -> str:
    assert 0 < len(payload["content"].encode("utf-16-le")) // 2 <= 2000
    assert payload["allowed_mentions"] == {"parse": []}, "mention"
    assert query == {"thread_id": "7", "wait": "true"}
    return payload["content"]


def accept_teams(payload: dict[str, Any], size: int, query: Query) -> str:
    (attachment,) = payload["attachments"]
    assert size <= 28_000
    assert (payload["type"], attachment["contentType"]) == (
        "message",
        "application/vnd.microsoft.card.adaptive",
    )
    assert (attachment["content"]["type"], attachment["content"]["version"]) == (
        "AdaptiveCard",
        "1.2",
    )
    assert all(
        block["type"] == "TextBlock" and block["wrap"] for block in attachment["content"]["body"]
    )
    return "\n".join(block["text"] for block in attachment["content"]["body"])


def accept_google_chat(payload: dict[str, Any], size: int, query: Query) -> str:
    assert payload.keys() <= {"text", "cardsV2", "thread"}, "Cannot find field"
    assert size <= 32_000
    assert "<users/" not in payload["text"], "mention"
    return payload["text"]


@asynccontextmanager
async def serve(
    handle: Callable[[web.BaseRequest], Awaitable[web.Response]],
) -> AsyncIterator[str]:
    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0).start()
    try:
        yield f"http://127.0.0.1:{runner.addresses[0][1]}"
    finally:
        await runner.cleanup()


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("path", "accept"),
    [
        ("/services/T/B/X#format=slack", accept_slack),
        (f"/hooks/{MATTERMOST_ID}", accept_mattermost),
        ("/api/webhooks/1/x?thread_id=7#format=discord", accept_discord),
        ("/workflows/1#format=teams", accept_teams),
        ("/v1/spaces/A/messages?key=k#format=google-chat", accept_google_chat),
    ],
)
async def test_every_event_is_accepted_and_truncation_keeps_the_next_step(
    path: str, accept: Callable[..., str]
) -> None:
    messages = []

    async def handle(request: web.BaseRequest) -> web.Response:
        body = await request.read()
        try:
            assert request.content_type == "application/json"
            messages.append(accept(json.loads(body), len(body), dict(request.query)))
        except (AssertionError, KeyError) as error:
            return web.Response(status=400, text=repr(error))
        return web.Response(text="ok")

    crash = next(event for event in EVENTS if event.kind == "crash loop")
    long_events = [
        replace(crash, detail={**DETAIL, "because": filler * 40_000, "page": "https://p/"})
        for filler in (MENTIONS, "🔥", "&")
    ]
    async with serve(handle) as server:
        for event in (*EVENTS, *long_events):
            await Webhook(server + path, SECRET, ring="prod")(event)
    assert messages[0] == "The rollout of web.default to t/web/2 was started by ann."
    for text in messages[len(EVENTS) :]:
        assert text.startswith("web.default has been crashing repeatedly")
        assert text.endswith("Next: stead why web\nhttps://p/")


@pytest.mark.parametrize(
    ("address", "name"),
    [
        ("hooks.slack.com/services/T0/B0/x", "slack"),
        ("discord.com/api/webhooks/1/x", "discord"),
        ("ptb.discordapp.com/api/v10/webhooks/1/x?thread_id=2", "discord"),
        ("discord.com/api/webhooks/1/x/slack", "slack"),
        ("chat.googleapis.com/v1/spaces/A/messages?key=k&token=t", "google-chat"),
        ("acme.webhook.office.com/webhookb2/a@b/IncomingWebhook/c/d", "teams"),
        (
            "prod-1.westus.logic.azure.com:443/workflows/a/triggers/manual/paths/invoke?sig=s",
            "teams",
        ),
        (
            "a.1.environment.api.powerplatform.com:443/powerautomate/automations/direct/workflows/a/triggers/manual/paths/invoke",
            "teams",
        ),
        (f"example.org/chat/hooks/{MATTERMOST_ID}", "mattermost"),
        (f"example.org/hooks/{MATTERMOST_ID}#format=generic", "generic"),
        ("example.org/hooks/ops", "generic"),
        ("example.org/x.discord.com/api/webhooks/1/x", "generic"),
        ("hooks.slack.com.example.org/services/T0/B0/x", "generic"),
    ],
)
def test_a_receiver_is_recognized_by_its_address(address: str, name: str) -> None:
    assert detect_format(f"https://{address}") == name


def test_an_unknown_format_is_refused_without_quoting_the_address() -> None:
    with pytest.raises(FormatError, match="unknown format") as raised:
        validate_webhook_url("https://example.org/T0K3N#format=irc")
    assert "T0K3N" not in f"{raised.value} {raised.value.next}"


@pytest.mark.asyncio
@pytest.mark.parametrize("padding", [0, 140, 4040, 1 << 20])
async def test_error_quotes_the_response_but_redacts_the_webhook_url(padding: int) -> None:
    """The padding moves the echoed URL, so that truncation cannot expose a part of it unnoticed."""

    async def handle(request: web.BaseRequest) -> web.Response:
        echo = (
            f"{request.raw_path} {request.raw_path.replace('/', '%2F').upper()} "
            f"id{request.query['token']}"
        )
        return web.Response(status=400, text=f"Unknown\nchannel\x1b {' ' * padding}{echo}")

    async with serve(handle) as server:
        with pytest.raises(UnavailableError) as raised:
            await Webhook(
                f"{server}/in/Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7Zq7?token=Zq7Zq7Zq7%3D",
                SECRET,
                ring="",
            )(EVENTS[0])
    assert str(raised.value).startswith("webhook returned HTTP 400: Unknown channel")
    assert "zq" not in str(raised.value).lower()
