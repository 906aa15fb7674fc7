"""Recognize the webhook URLs of chat services and build the payload that each accepts.

A URL that ends in `#format=NAME` overrides the detection. Fragments are never sent to the receiver,
so the override works wherever a URL can be configured.
"""

from __future__ import annotations

import json
import re
from enum import StrEnum
from typing import Final, assert_never
from urllib.parse import parse_qs, urlsplit

from steadlib.errors import FormatError

FORMAT_PREFIX: Final = "format="
# Discord's limit in UTF-16 code units. It is within the other services' limits even after escaping.
TEXT_MAX: Final = 2000
ELLIPSIS: Final = " … "
ZERO_WIDTH_SPACE: Final = "\u200b"  # A zero-width space, which keeps a chat from parsing a mention.


class PayloadFormat(StrEnum):
    GENERIC = "generic"
    SLACK = "slack"
    MATTERMOST = "mattermost"
    DISCORD = "discord"
    TEAMS = "teams"
    GOOGLE_CHAT = "google-chat"


# Matches, for example, `discord.com/api/webhooks/ID/TOKEN`.
DISCORD_PATH: Final = r"([^/]+\.)?discord(app)?\.com/api(/v\d+)?/webhooks/[^/]+/[^/]+"
URL_PATTERNS: Final = (  # Patterns for the host name followed by the path.
    (r"hooks\.slack(-gov)?\.com/services/.+", PayloadFormat.SLACK),
    (rf"{DISCORD_PATH}/slack", PayloadFormat.SLACK),
    (DISCORD_PATH, PayloadFormat.DISCORD),
    (r"chat\.googleapis\.com/.+", PayloadFormat.GOOGLE_CHAT),
    (r"([^/]+\.webhook|outlook)\.office\.com/webhook.+", PayloadFormat.TEAMS),
    (r"[^/]+\.(logic\.azure|api\.powerplatform)\.com/.+/triggers/manual/.+", PayloadFormat.TEAMS),
    # Mattermost is self-hosted, so it can only be recognized by its ID format.
    (r".+/hooks/[a-z0-9]{26}", PayloadFormat.MATTERMOST),
)


def detect_format(url: str) -> PayloadFormat:
    """Return the payload format for a webhook. Raise FormatError for an unknown override."""
    parts = urlsplit(url)
    if parts.fragment.startswith(FORMAT_PREFIX):
        try:
            return PayloadFormat(parts.fragment.removeprefix(FORMAT_PREFIX))
        except ValueError:
            next_step = (
                f"end the URL with #{FORMAT_PREFIX} followed by one of: {', '.join(PayloadFormat)}"
            )
            raise FormatError(
                "webhook URL", "specifies an unknown format", next=next_step
            ) from None
    location = f"{parts.hostname}{parts.path.rstrip('/')}"
    return next(
        (name for pattern, name in URL_PATTERNS if re.fullmatch(pattern, location)),
        PayloadFormat.GENERIC,
    )


def with_format(url: str, name: str) -> str:
    """Return the URL with a fragment that overrides the payload format."""
    return f"{url.partition('#')[0]}#{FORMAT_PREFIX}{name}"


def build_request_url(url: str) -> str:
    """Return the URL to post to.

    For Discord, `wait=true` is added, because it does not report dropped messages otherwise.
    """
    parts = urlsplit(url)._replace(fragment="")
    if detect_format(url) is PayloadFormat.DISCORD and "wait" not in parse_qs(parts.query):
        parts = parts._replace(query=f"{parts.query}&wait=true".removeprefix("&"))
    return parts.geturl()


def build_payload(payload_format: PayloadFormat, text: str) -> bytes:
    """Return the request body for a chat service.

    Mentions are disabled, because the text may contain log output.
    """
    text = shorten(text)
    payload: dict[str, object]
    match payload_format:
        case PayloadFormat.SLACK | PayloadFormat.GENERIC:
            payload = {"text": escape(text)}
        case PayloadFormat.MATTERMOST:
            # Break up `@name` mentions, but not email addresses.
            payload = {"text": re.sub(r"(?<![A-Za-z0-9])@", f"@{ZERO_WIDTH_SPACE}", escape(text))}
        case PayloadFormat.DISCORD:
            payload = {"content": text, "allowed_mentions": {"parse": []}}
        case PayloadFormat.GOOGLE_CHAT:
            payload = {"text": text.replace("<", f"<{ZERO_WIDTH_SPACE}")}
        case PayloadFormat.TEAMS:
            card = {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.2",
                "body": [
                    {"type": "TextBlock", "text": line, "wrap": True}
                    for line in text.rsplit("\n", 1)
                ],
            }
            attachment = {
                "contentType": "application/vnd.microsoft.card.adaptive",
                "contentUrl": None,
                "content": card,
            }
            payload = {"type": "message", "attachments": [attachment]}
        case _:
            assert_never(payload_format)
    return json.dumps(payload).encode()


def escape(text: str) -> str:
    return text.replace("&", "&amp;").replace("<", "&lt;").replace(">", "&gt;")


def shorten(text: str) -> str:
    """Truncate a long text in the middle, to keep the suggested command and link at its end."""
    units = text.encode("utf-16-le", errors="replace")
    if len(units) <= 2 * TEXT_MAX:
        return text
    half = (TEXT_MAX - len(ELLIPSIS)) // 2 * 2  # The bytes kept at each end, two per code unit.
    return ELLIPSIS.join(
        part.decode("utf-16-le", errors="ignore") for part in (units[:half], units[-half:])
    )
