"""Record in the declaration that a fleet file has stopped declaring its alerts.

Alerts go to a webhook, whose URL is a secret in the ring. The file owns only a webhook that it has
declared. The record is that secret's *stamp*, the time at which it was set, so a webhook that an
operator stores later is left alone. Later revisions repeat the record, so that the hosts or a
repeated command can still delete the webhook.
"""

from __future__ import annotations

from typing import Final

from stead.files.fleet_file import FleetFile
from stead.plan.present_secret_versions import name_present_value
from stead.plan.ring_state import RingState
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME

WEBHOOK_KEY: Final = f"{SECRETS_GROUP}:{URL_SECRET_NAME}"


def find_withdrawn_webhook(fleet: FleetFile, state: RingState) -> float:
    """Return the stamp of the webhook to delete, or 0 if there is none."""
    if WEBHOOK_KEY in map(str, fleet.secret_keys):
        return 0.0
    previous = state.fleet.declaration
    url_name = name_present_value(state, SECRETS_GROUP, URL_SECRET_NAME)
    webhook = state.get_group(SECRETS_GROUP).secrets.get(url_name)
    if webhook is not None and WEBHOOK_KEY in previous.secret_names:
        return webhook.stamp
    return previous.withdrawn_webhook_stamp
