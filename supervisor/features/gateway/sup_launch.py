"""Check the gateway's settings while `stead sup run` can still report an error to its user."""

from collections.abc import Mapping

from supervisor.features.gateway.access import check_gateway_settings
from supervisor.model.settings import Settings


def check_launch(settings: Settings, environ: Mapping[str, str]) -> None:
    check_gateway_settings(settings.http, environ)
