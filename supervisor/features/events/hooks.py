"""Record the ring's events, operators' commands and planned exits."""

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager

from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.events import handlers
from supervisor.features.events.recorder import Recorder


class Hooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield Recorder(host, host.rollouts)

    def announce_exit(self, host: Host, text: str) -> None:
        host.parts[Recorder].announce(text)

    async def before_upgrade(self, host: Host) -> None:
        await host.parts[Recorder].close()

    def record_command(
        self, host: Host, fields: Mapping[str, object]
    ) -> AbstractContextManager[None]:
        return handlers.record_command(host, fields)
