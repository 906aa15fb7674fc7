"""Agent operations with which a remote builder receives an image from the user's machine."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager, suppress
from functools import partial
from pathlib import Path

from builder.image import transfer
from builder.image.core.documents import decode
from builder.image.engine import find_engine
from builder.image.layer_cache import CACHE_DIR, LayerCache, lock_layer_cache
from builder.source.cache import SourceCache
from hart.root import Root
from hart.target import host_target
from stead.agent.builds_and_transfers import drain
from stead.agent.channel import Channel
from stead.hosts.operations import (
    HasImage,
    ListMissingSources,
    OfferImage,
    ProbeBuilder,
    WriteImage,
)
from stead.hosts.protocol import CHUNK_SIZE
from stead.hosts.replies import BuilderFacts
from steadlib.errors import NotFoundError
from supervisor.base import clock


def probe_builder(_request: ProbeBuilder) -> BuilderFacts:
    with suppress(NotFoundError):
        return BuilderFacts(target=str(host_target()), engine=find_engine(os.environ).name)
    return BuilderFacts(target=str(host_target()))


def _lock_cache(request: HasImage | OfferImage | WriteImage) -> AbstractContextManager[LayerCache]:
    return lock_layer_cache(Path(request.home, "root", CACHE_DIR), request.cache, clock.wall())


def has_image(request: HasImage) -> bool:
    with _lock_cache(request) as cache:
        image = transfer.read_received(cache)
        return bool(
            image and image.inputs == request.inputs and all(map(cache.has, image.diff_ids))
        )


def list_missing_layers(request: OfferImage, channel: Channel) -> list[str]:
    image = decode(request.image, transfer.ReceivedImage, "the image")
    with _lock_cache(request) as cache:
        hashes = b"".join(transfer.index_replaced_layers(cache, image))
        for start in range(0, len(hashes), CHUNK_SIZE):
            channel.write(hashes[start : start + CHUNK_SIZE])
        return [diff_id for diff_id in dict.fromkeys(image.diff_ids) if not cache.has(diff_id)]


def receive_image(request: WriteImage, channel: Channel) -> None:
    chunks = channel.receive_chunks()
    try:
        image = decode(request.image, transfer.ReceivedImage, "the image")
        with _lock_cache(request) as cache:
            pieces = transfer.index_replaced_layers(cache, image)
            for diff_id in request.layers:
                cache.add(diff_id, partial(transfer.decode_layer, chunks, diff_id, pieces))
            transfer.save_received(cache, image)
    finally:
        drain(chunks)


def list_missing_sources(request: ListMissingSources) -> dict[str, str]:
    cache = SourceCache(Root(Path(request.home, "root")).sources)
    missing = [checksum for checksum in request.checksums if not cache.find(checksum)]
    return {checksum: str(cache.path_for(checksum)) for checksum in missing}


OPERATIONS = (probe_builder, has_image, list_missing_layers, receive_image, list_missing_sources)
