"""Format and sign notification messages.

    {"type": "rollout halted", "timestamp": "2026-01-31T12:00:00Z", "text": "...",
     "data": {"ring": "...", "group": "...", ...}}

The format and the signature follow the Standard Webhooks specification, which has verification
libraries for many languages. A message keeps its ID when it is resent. Known chat services receive
their own formats instead (see chat.py).
"""

from __future__ import annotations

import base64
import binascii
import hmac
import json
from collections.abc import Mapping
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final
from urllib.parse import urlsplit

from steadlib.cli.duration import describe_duration
from steadlib.errors import FormatError
from steadlib.listing import summarize_names
from supervisor.features.notifications.core.chat import detect_format, escape
from supervisor.features.notifications.core.events import Event, EventKind

SECRET_VARIABLE: Final = "STEAD_WEBHOOK_SECRET"  # noqa: S105  the name of the variable
# This prefix marks a secret as base64-encoded.
BASE64_SECRET_PREFIX: Final = "whsec_"  # noqa: S105
VALID_KEY_LENGTHS: Final = range(24, 65)  # The key lengths that Standard Webhooks allows.
# The placeholders are the keys of `Event.detail` and the phrases that `describe_event()` adds.
# `to` is a rollout's target, `because` is the reason, and `next` is the suggested command.
TEMPLATES: Final = {
    EventKind.STARTED: "The rollout of {group} to {to} was started by {by}.",
    EventKind.FAILED: "The rollout of {group} to {to} failed: {because}",
    EventKind.HALTED: "The rollout of {group} to {to} is halted: {because}",
    EventKind.ROLLED_BACK: "The rollout of {group} to {to} was rolled back: {because}",
    EventKind.ABORTED: "The rollout of {group} to {to} was cancelled: {because}",
    EventKind.DONE: "The rollout of {group} to {to} is complete.",
    EventKind.HOST_LOST: "{hosts_are} unreachable since {time}: {because}. {down}Next: {next}",
    EventKind.DISK_FULL: (
        "A disk on {host} has been nearly full since {time}: {because}. Next: {next}"
    ),
    EventKind.OUT_OF_MEMORY: (
        "Out of memory on {host}{for_group} at {time}: {because}. Next: {next}"
    ),
    EventKind.CLOCK: "The clock has changed on {host}: {because}. Next: {next}",
    EventKind.CONFIG_ROLLED_BACK: (
        "The configuration of {group} was rolled back: {because}. Next: {next}"
    ),
    EventKind.CRASH_LOOP: (
        "{group} has been crashing repeatedly on {host} since {time}: {because}. {change}Next: "
        "{next}"
    ),
    EventKind.EXPIRES: "{what} expires on {until}.",
    EventKind.UNHEALTHY: (
        "{group} on {host} has been unhealthy since {time}: {because}. {change}Next: {next}"
    ),
    EventKind.GROUP_DOWN: "{group} has been down since {time}: {because}. {change}Next: {next}",
    EventKind.CERTIFICATE: "Certificate problem{about} since {time}: {because}. Next: {next}",
    EventKind.BACKUP: "The backups of {group}{on_host} need attention: {because}. Next: {next}",
    EventKind.DEGRADED: "{group}{on_host} has been degraded since {time}: {because}. Next: {next}",
    EventKind.TEST: "Incidents for {group} will now be reported here, as requested by {by}.",
    EventKind.JOB_FAILED: "Job {job} on {host} failed at {time}: {because}. {change}Next: {next}",
}
ROLLBACK_TEMPLATES: Final = {
    EventKind.STARTED: "The rollback of {group} from {to} was started by {by}.",
    EventKind.ROLLED_BACK: "The rollback of {group} from {to} is complete.",
}
# The message templates for resolved incidents.
RESOLVED_TEMPLATES: Final = {
    EventKind.CRASH_LOOP: "{group} on {host} is no longer crashing",
    EventKind.UNHEALTHY: "{group} on {host} is healthy again, or was stopped",
    EventKind.GROUP_DOWN: "{group} is up again, or was stopped",
    EventKind.JOB_FAILED: "Job {job} on {host} succeeded again, or was stopped",
    EventKind.HOST_LOST: "{hosts_are} {outcome}",
    EventKind.DISK_FULL: "The disk on {host} is no longer reported as full",
    EventKind.OUT_OF_MEMORY: "Memory on {host}{for_group} is no longer reported as low",
    EventKind.CLOCK: "The clock on {host} is no longer reported as wrong",
    EventKind.CERTIFICATE: "The certificate problem{about} is no longer reported",
    EventKind.BACKUP: "The backup problem of {group} is no longer reported",
    EventKind.DEGRADED: "{group}{on_host} is no longer reported as degraded",
}


def validate_webhook_url(text: str, subject: str = "webhook URL") -> str:
    """Validate and return a webhook URL. Raise FormatError, without quoting the URL, if invalid."""
    with suppress(ValueError):
        address = text.strip()
        parts = urlsplit(address)
        if (
            parts.scheme in ("http", "https")
            and parts.hostname
            and parts.port != 0
            and address.isprintable()
            and " " not in address
        ):
            detect_format(address)
            return address
    raise FormatError(
        subject, "is not a valid HTTP or HTTPS URL", next="copy the full URL, including https://"
    )


def describe_event(event: Event) -> str:
    """Describe an event in a few sentences."""
    detail = event.detail
    since = datetime.fromisoformat(detail["since"]) if "since" in detail else None
    values = _build_placeholders(detail, since)
    link = f"\n{detail['page']}" if "page" in detail else ""

    if event.kind is EventKind.RESOLVED:
        text = RESOLVED_TEMPLATES[EventKind(detail["event"])].format_map(values)
        duration_s = event.at - since.timestamp() if since is not None else 0.0
        if duration_s > 0:
            text += f", after {describe_duration(duration_s)}"
        return f"{text}.{link}"

    values["change"] = _describe_last_change(detail, since)
    templates = TEMPLATES | ROLLBACK_TEMPLATES if "rollback" in detail else TEMPLATES
    repeat_prefix = "Not resolved yet: " if "repeated" in detail else ""
    text = templates[event.kind].format_map(values)
    if event.kind is EventKind.DONE and detail.get("because"):
        text += f" Not every host was updated: {values['because']}."
    return f"{repeat_prefix}{text}{_describe_project(detail)}{link}"


def _describe_project(detail: Mapping[str, str]) -> str:
    """Return a line with the event's project, commit and deployer, or "" if it has no project."""
    if "project" not in detail:
        return ""
    source = f", {detail['source']}, deployed by {detail['deployer']}" if "source" in detail else ""
    return f"\nProject {detail['project']}{source}"


def _build_placeholders(detail: Mapping[str, str], since: datetime | None) -> dict[str, str]:
    """Return an event's details together with the phrases that the templates use."""
    values = {
        "service": detail.get("group", "").partition(".")[0],
        "next": f"stead config history {detail.get('group')}",  # For a queued event of Stead 0.5.0.
        "time": f"{since:%H:%M} UTC" if since is not None else "",
        "outcome": "reachable again, or no longer in the ring",
        **detail,
    }
    # An event that concerns several hosts has the details `hosts` and `host_count`. The same
    # applies to groups and to topics, such as the domains of certificates.
    for label in ("host", "group", "topic"):
        if f"{label}s" in detail:
            values[label] = summarize_names(
                detail[f"{label}s"].split(", "), int(detail[f"{label}_count"])
            )
    values["job"] = (
        f"{detail['process']} of {values['service']}" if "process" in detail else values["service"]
    )
    values["hosts_are"] = (
        f"Hosts {values['host']} are" if "hosts" in detail else f"Host {values.get('host')} is"
    )
    values["for_group"] = f" for {values['group']}" if "group" in detail else ""
    values["on_host"] = f" on {values['host']}" if "host" in detail else ""
    values["about"] = f" for {values['topic']}" if "topic" in detail else ""
    values["down"] = ""
    if "down" in detail:
        down_groups = summarize_names(detail["down"].split(", "))
        values["down"] = f"Down as a result: {down_groups}. "
    return values


def _describe_last_change(detail: Mapping[str, str], since: datetime | None) -> str:
    """Describe the release or configuration change that preceded a failure, or return ""."""
    if "changed" not in detail:
        return ""
    change_age_s = 0.0
    if since is not None:
        change_age_s = (since - datetime.fromisoformat(detail["changed_at"])).total_seconds()
    change_age = describe_duration(max(change_age_s, 0.0))
    return f"Last change ({change_age} earlier): {detail['changed']}. "


def build_body(event: Event, ring: str, *, escape_markup: bool = False) -> bytes:
    """Return the JSON body for an event.

    If `escape_markup` is true, the `text` field is escaped, because Slack and similar services
    interpret `<...>` as a link or a mention. The `data` field is never escaped.
    """
    timestamp = datetime.fromtimestamp(event.at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    message_text = escape(describe_event(event)) if escape_markup else describe_event(event)
    payload = {
        "type": str(event.kind),
        "timestamp": timestamp,
        "text": message_text,
        "data": {"ring": ring, **event.detail},
    }
    return json.dumps(payload, ensure_ascii=False).encode()


def message_id(event: Event) -> str:
    return f"{event.key.hex()}-{event.at:.0f}"


def build_signature_headers(
    secret: str, webhook_id: str, now_s: float, content: bytes
) -> dict[str, str]:
    """Return a message's headers, with one signature for each interpretation of the secret."""
    timestamp = f"{now_s:.0f}"
    digests = [
        hmac.digest(key, f"{webhook_id}.{timestamp}.".encode() + content, "sha256")
        for key in derive_signing_keys(secret)
    ]
    signatures = " ".join(f"v1,{base64.b64encode(digest).decode()}" for digest in digests)
    return {
        "webhook-id": webhook_id,
        "webhook-timestamp": timestamp,
        "webhook-signature": signatures,
    }


def derive_signing_keys(secret: str) -> list[bytes]:
    """Return the signing keys that a secret may represent.

    A secret with the `whsec_` prefix is base64-decoded. A secret without it is used literally and,
    if possible, also decoded, because verification libraries treat the prefix as optional.
    """
    encoded = secret.removeprefix(BASE64_SECRET_PREFIX)
    try:
        padding = "=" * (-len(encoded) % 4)
        decoded = base64.b64decode(encoded + padding, validate=True)
    except binascii.Error, ValueError:
        return [secret.encode()]
    if secret.startswith(BASE64_SECRET_PREFIX):
        return [decoded]
    keys = [secret.encode()]
    if len(decoded) in VALID_KEY_LENGTHS:
        keys.append(decoded)
    return keys
