"""Agent operations that send a test request to the host's reverse proxy or to a webhook."""

from __future__ import annotations

from typing import Final

from stead.project.agent_protocol.operations import (
    CheckWebhook,
    ProbeCertificate,
    ProbeSite,
)
from supervisor.model.reverse_proxy import SiteResponse
from supervisor.service.site_probe import read_served_fingerprint, request_page

RESPONSE_TIMEOUT_S: Final = 35.0  # The reverse proxy waits up to 30 s for a service.


def get_served_fingerprint(request: ProbeCertificate) -> str:
    return read_served_fingerprint(request.domain, RESPONSE_TIMEOUT_S)


def probe_site(request: ProbeSite) -> SiteResponse:
    return request_page(request.domain, request.timeout_s, is_secure=request.secure)


def check_webhook(request: CheckWebhook) -> None:
    """Raise FormatError for an unknown format. Only a client with Stead 0.5.0 asks this."""
    from supervisor.features.notifications.core.chat import detect_format

    detect_format(request.address)


OPERATIONS = (probe_site, get_served_fingerprint, check_webhook)
