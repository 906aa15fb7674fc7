"""Start a notifier for each `--notify` target, and one for the webhook in the ring."""

from collections.abc import Iterator
from functools import partial

from supervisor.api.commands.configuration.config_secret import name_secret_in_use
from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.notifications.notifier import Notifier
from supervisor.features.notifications.stored_webhook import StoredWebhook
from supervisor.features.notifications.targets import create_sender
from supervisor.model.secrets.webhook import SECRETS_GROUP


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        for target in dict.fromkeys(host.settings.notify):
            send = create_sender(
                target, ring=host.settings.ring.name, environ=host.environ, clouds=host.clouds
            )
            yield Notifier(host, host.rollouts, target, send, parts=host.parts)
        name_secret = partial(name_secret_in_use, host, SECRETS_GROUP)
        yield StoredWebhook(host, host.rollouts, host.parts, name_secret)
