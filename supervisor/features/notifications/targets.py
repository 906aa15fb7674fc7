"""Create the sender for the target given in `sup run --notify TARGET`."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial

from steadlib.clouds.registry import Feature
from steadlib.errors import SteadError
from supervisor.features.notifications.core.events import Event
from supervisor.features.notifications.message import SECRET_VARIABLE
from supervisor.features.notifications.webhook import CommandHook, Webhook, send_each
from supervisor.model.cloud import Clouds

# A sender returns the accepted events and the error, if any, that prevented sending the rest.
Send = Callable[[Sequence[Event]], Awaitable[tuple[list[Event], SteadError | None]]]


def create_sender(target: str, *, ring: str, environ: Mapping[str, str], clouds: Clouds) -> Send:
    kind, _, rest = target.partition(":")
    if kind in ("http", "https"):
        return partial(send_each, Webhook(target, environ.get(SECRET_VARIABLE, ""), ring=ring))
    if kind == "exec":
        return partial(send_each, CommandHook(rest, ring=ring))
    return clouds.get_provider(Feature.EVENTS, kind).event_sender(rest, ring)
