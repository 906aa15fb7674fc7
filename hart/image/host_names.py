"""Define the host names by which an image reaches its servers and its own main process."""

from __future__ import annotations

import re
from typing import Final

SELF: Final = "self"
HOST_NAME: Final = re.compile(r"(?!localhost\Z)[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}")
TARGET: Final = re.compile(rf"{SELF}|[a-z0-9.-]+:[1-9][0-9]{{0,4}}")
# The key in `bind.NAME` that holds the relay's port. It exists only if the service has that relay.
RELAY_PORT_KEY: Final = "relay_port"


def is_valid_host(name: str, target: str) -> bool:
    is_well_formed = HOST_NAME.fullmatch(name) and TARGET.fullmatch(target)
    return bool(is_well_formed) and split_target(target)[1] < 65536


def is_external(target: str) -> bool:
    """Return whether a target is an address, such as `mq.example.org:5672`, rather than a bind."""
    return "." in target


def split_target(target: str) -> tuple[str, int]:
    """Return the bind of a target such as `redis:6380`, and its port in the image."""
    if target == SELF:
        return SELF, 0
    bind, _, port = target.partition(":")
    return bind, int(port)


def get_relay_path(bind: str) -> str:
    """Return the path by which a template asks for a relay, and reads its port."""
    return f"bind.{bind}.{RELAY_PORT_KEY}"


def render_if_relayed(bind: str, relayed: str, direct: str = "") -> str:
    """Return a template that chooses between two others, by whether the bind is relayed."""
    condition = f'(lookup bind.{bind} "{RELAY_PORT_KEY}")'
    return f"{{{{#if {condition}}}}}{relayed}{{{{else}}}}{direct}{{{{/if}}}}"


def render_relay_port(bind: str) -> str:
    return f"{{{{sh {get_relay_path(bind)}}}}}"


def render_bind_address(bind: str) -> tuple[str, str]:
    """Return templates for a server's address and port.

    In a group with a leader, only that member accepts writes, so it is the server. The service
    reaches it through a relay if the supervisor provides one.
    """
    leader, first = (_render_member_address(f"bind.{bind}.{key}") for key in ("leader", "first"))
    host, port = (
        f"{{{{#if bind.{bind}.leader}}}}{of_leader}{{{{else}}}}{of_first}{{{{/if}}}}"
        for of_leader, of_first in zip(leader, first, strict=True)
    )
    return (
        render_if_relayed(bind, "127.0.0.1", host),
        render_if_relayed(bind, render_relay_port(bind), port),
    )


def render_is_local(member: str) -> str:
    """Return the condition by which a template tells that a member runs on its own host."""
    return f"(eq {member}.sys.ip sys.ip)"


def _render_member_address(member: str) -> tuple[str, str]:
    """Return templates for a member's address and port. A local one may listen only on loopback."""
    remote = f"{{{{sh {member}.sys.ip}}}}"
    host = f"{{{{#if {render_is_local(member)}}}}}127.0.0.1{{{{else}}}}{remote}{{{{/if}}}}"
    return host, f"{{{{sh {member}.cfg.port}}}}"
