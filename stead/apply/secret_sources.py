"""Obtain a secret's value from the first of these sources that has one.

1. Stead itself provides the secrets for backups, such as their key.
2. A backup has the former value of a secret that the ring has lost (`is_known`).
3. The variable STEAD_SECRET_NAME.
4. A generator, if the plan allows one (`may_generate`).
5. The operator, at a prompt.
"""

from __future__ import annotations

import os

from hart.config.secret_generation import generate_secret
from stead.files.completed_fleet import CompletedFleet
from stead.files.fleet_file import FleetFile, to_variable
from stead.plan.secrets.actions import NewValue
from steadlib.cli import questions
from steadlib.errors import UsageError
from steadlib.text import decode_secret_input
from supervisor.features.notifications.message import validate_webhook_url
from supervisor.model.secrets.stored_form import encode_secret
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME


def list_supplied_secrets(fleet: FleetFile) -> frozenset[str]:
    return frozenset(name for name in fleet.secrets if os.environ.get(to_variable(name)))


def obtain_value(fleet: CompletedFleet, needed: NewValue, *, can_prompt: bool) -> str:
    """Return the value in its stored form, or raise UsageError if no source has one."""
    subject, key = f"secret {needed.name}", needed.first_key
    if needed.name in fleet.provided_values:
        return fleet.provided_values[needed.name]
    if needed.is_known and (saved := fleet.find_saved_value(needed.name)) is not None:
        return saved
    value = os.environ.get(to_variable(needed.name), "")
    if not value and needed.may_generate:
        value = generate_secret(key.key)
    elif not value and can_prompt:
        value = questions.ask_secret(f"value of the {subject}", twice=True)
    if not value.strip():
        raise _build_missing_error(fleet, needed)
    value = decode_secret_input(os.fsencode(value), subject)
    if key.group == SECRETS_GROUP and key.key == URL_SECRET_NAME:
        return validate_webhook_url(value, subject)
    return encode_secret(value, subject)


def _build_missing_error(fleet: FleetFile, needed: NewValue) -> UsageError:
    advice = f"set {to_variable(needed.name)}, or run the command in a terminal"
    if needed.could_be_copied:
        advice += "; on a host that reads its other keys, the value is copied"
    cause = "has no value"
    if needed.name in fleet.secrets and fleet.secrets[needed.name].is_generated:
        cause = "is not generated, as a key has a value"
    return UsageError(f"secret {needed.name}", f"{cause}; nothing was published", next=advice)
