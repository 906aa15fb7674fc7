"""Create real depot clients with few retries, for tests against the depot in simulator.py."""

import random
from pathlib import Path

from depot.client.api import Depot
from depot.client.download import DownloadLimits
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from tests.support.depot.simulator import Simulator, ident, make_package

FAST_SETTINGS = ClientSettings(backoff=Backoff(tries=3, connect_tries=2))
# A busy machine can exceed these limits, so use them only where a test waits for a timeout.
IMPATIENT_SETTINGS = ClientSettings(
    connect_s=2,
    read_s=0.3,
    request_s=2,
    upload_s=0.5,
    backoff=FAST_SETTINGS.backoff,
    download_limits=DownloadLimits(window_s=0.05, rate_min=1000),
)
APP = ident("acme/app/1.0")


class ClientFactory:
    """A factory for clients that record their retry delays instead of sleeping."""

    def __init__(self, simulator: Simulator) -> None:
        self.simulator = simulator
        self.retry_delays: list[float] = []

    def client(
        self,
        *,
        token: str | None = None,
        pace: ClientSettings = FAST_SETTINGS,
        url: str | None = None,
    ) -> Depot:
        async def sleep(wait_s: float) -> None:
            self.retry_delays.append(wait_s)

        return Depot(
            url or self.simulator.url, token=token, pace=pace, chance=random.Random(7), sleep=sleep
        )


def build_artifact(directory: Path, name: str = "acme/app/1.0", **options: object) -> Path:
    return make_package(directory, name, **options)  # type: ignore[arg-type]
