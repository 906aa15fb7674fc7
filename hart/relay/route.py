"""Define the file through which the supervisor tells a relay where a group's leader is.

A relay keeps running when Stead is upgraded, so the format may only gain optional fields.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

LOOPBACK: Final = "127.0.0.1"


class Route(Struct, frozen=True, kw_only=True):
    """The way from one service to the leader of one group."""

    port: int  # The port on which the relay listens, at LOOPBACK.
    owner: tuple[int, int] | None  # The service's UID and GID, unless it has the supervisor's.
    server: tuple[str, int] | None = None
    is_leader: bool = False  # Whether `server` is known to lead. If not, it is the best guess.
    member_id: str = ""  # The member that last led at `server`, which may get another address.
