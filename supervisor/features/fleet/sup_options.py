"""Validate `stead sup run --role`."""

from collections.abc import Mapping

from supervisor.features.fleet.core.validation import validate_role
from supervisor.model.settings import Settings


def check_settings(settings: Settings, environ: Mapping[str, str]) -> None:
    for role in settings.roles:
        validate_role(role)
