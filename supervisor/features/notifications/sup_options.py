"""Validate `stead sup run --notify`."""

from __future__ import annotations

from collections.abc import Mapping

from steadlib.errors import UsageError
from supervisor.features.notifications.message import SECRET_VARIABLE, validate_webhook_url
from supervisor.model.settings import Settings


def check_settings(settings: Settings, environ: Mapping[str, str]) -> None:
    """Raise an error for a webhook that is invalid, or has no secret for signing its messages."""
    webhooks = [target for target in settings.notify if target.startswith(("http:", "https:"))]
    if webhooks and not environ.get(SECRET_VARIABLE):
        advice = (
            f"export {SECRET_VARIABLE}=whsec_$(head -c 24 /dev/urandom | base64), and configure "
            "the same secret in the webhook receiver"
        )
        raise UsageError(
            SECRET_VARIABLE, "is not set, but is required to sign webhook messages", next=advice
        )
    for webhook in webhooks:
        validate_webhook_url(webhook, "--notify")
