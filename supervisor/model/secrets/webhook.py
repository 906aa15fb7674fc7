"""The ring stores a webhook's URL and signing secret as two secrets of a reserved service group."""

from typing import Final

SECRETS_GROUP: Final = "stead.notifications"
URL_SECRET_NAME: Final = "webhook"  # noqa: S105
SIGNING_SECRET_NAME: Final = "signing_secret"  # noqa: S105
