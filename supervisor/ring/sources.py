"""Create discovery sources from command-line options."""

from __future__ import annotations

import secrets
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Final

from steadlib.clouds.registry import Feature, find_cloud
from supervisor.gossip.discovery import all_sources
from supervisor.gossip.discovery.source import LogCallback, PeerSource
from supervisor.gossip.discovery.static import StaticSource
from supervisor.gossip.discovery.watchfile import PeerFileSource
from supervisor.model.cloud import Clouds, DiscoveryRing
from supervisor.ring.source_text import check_source


class NoRing:
    """A stub implementation of `DiscoveryRing` for a host that is not in a ring."""

    def alone(self) -> bool:
        return True

    def should_poll(self, _: str) -> bool:
        return True  # No other member could query the source on this host's behalf.

    def record_call(self, _: str, *, works: bool) -> None: ...


NO_RING: Final = NoRing()


def create_sources(
    peers: Iterable[str],
    watch_file: str,
    join_values: Iterable[str],
    say: LogCallback,
    *,
    clouds: Clouds,
    ring: DiscoveryRing = NO_RING,
) -> list[PeerSource]:
    """Create the sources for `--peer`, `--peer-watch-file` and `--join`.

    `say` logs a message. `ring` gives cloud sources access to the ring that this host is in.
    Raise UsageError if a value is invalid.
    """

    def prefix_log(name: str) -> LogCallback:
        return lambda message: say(f"{name}: {message}")

    peer_sources: list[PeerSource] = [
        StaticSource(f"--peer {peer}", [peer], prefix_log(f"--peer {peer}")) for peer in peers
    ]
    if watch_file:
        peer_sources.append(PeerFileSource(Path(watch_file), prefix_log("--peer-watch-file")))
    rng = Random(secrets.randbits(64))  # noqa: S311  jitter
    for text in join_values:
        check_source(text)
        scheme, _, target = text.partition(":")
        if find_cloud(Feature.DISCOVERY, scheme):
            discovery = clouds.get_provider(Feature.DISCOVERY, scheme).discovery
            peer_sources += discovery.create_sources(
                target, prefix_log(f"--join {text}"), company=ring, chance=rng
            )
        else:
            peer_sources.append(all_sources.parse_source(text, prefix_log(f"--join {text}")))
    return peer_sources
