"""The wire protocol between a command (the client) and its agent on a host.

The client starts the agent over SSH and talks to it through stdin and stdout. The protocol is a
stream of frames, each of which is a msgpack map:

- The agent sends GREETING, followed by a Hello.
- The client sends a Call with an operation, followed by Calls with the operation's data chunks. It
  also sends an empty Call as a heartbeat at least every `HEARTBEAT_INTERVAL_S` seconds.
- The agent sends Responses with progress or data chunks while it works, and a final Response with
  the result or an error. In a locked ring, it may ask for a signature, which the client sends as a
  chunk.

An agent exits if it receives nothing for `IDLE_TIMEOUT_S` seconds. This releases the lock of a
disconnected client and prevents that client from making further changes. The operations are defined
in `operations.py`.
"""

from __future__ import annotations

from typing import Any, Final, get_args

import msgpack
from msgspec import UNSET, Struct

from steadlib.messages import from_plain, to_plain
from supervisor.base.control.client import error_from_wire
from supervisor.model.storage.project_paths import PROJECTS_DIR

PROTOCOL_VERSION: Final = (
    1  # Increment this when an operation's request or reply changes incompatibly.
)
GREETING: Final = b"stead-agent\n"
# Every supported agent has this capability, and no agent that is too old has it.
SOURCES: Final = "sources"
REPLACED_DATA: Final = "replaced-data"  # The host repeats a release hook for replaced data.
ABILITIES: Final = (
    *(SOURCES, REPLACED_DATA),
    # A client with Stead 0.5.0 uses these features only if the agent names them.
    *("typed-commands", "project-health", "signing", "isolation", "addresses", "archiver"),
    *("database-access", "bound-databases", "patches", "snapshots", "images"),
)
HEARTBEAT_INTERVAL_S: Final = 3.0
IDLE_TIMEOUT_S: Final = 30.0
# The chunk size in bytes. A chunk arrives within `IDLE_TIMEOUT_S` even at 70 kbit/s.
CHUNK_SIZE: Final = 256 << 10
MESSAGE_MAX: Final = 32 << 20
LOCK_PATH: Final = f"{PROJECTS_DIR}/.lock"
FLEET_LOCK_PATH: Final = "/run/stead-fleet.lock"  # It is outside /hab, which a purge deletes.


class Hello(Struct):
    """The agent's first frame, with its protocol version, its host's ID and its capabilities."""

    protocol: int
    id: str = ""
    abilities: list[str] = []


class Call(Struct, omit_defaults=True):
    """A frame sent to the agent. An empty `chunk` marks the end of an operation's data."""

    operation: str = ""
    fields: dict[str, object] | None = None
    chunk: bytes | None = None


class SignatureRequest(Struct):
    """A challenge from the supervisor of a locked ring, and the request that has caused it."""

    challenge: bytes
    fields: dict[str, object]


class Response(Struct, omit_defaults=True):
    """A frame sent by the agent.

    `say` and `event` report progress in the same form as on the supervisor's control socket.
    """

    say: str | None = None
    event: object = None
    chunk: bytes | None = None
    sign: SignatureRequest | None = None
    error: object = None
    result: object = UNSET


class Operation[Reply_co](Struct, tag_field="operation", omit_defaults=True):
    """The base class for requests to an agent.

    The type argument is the reply type, and the tag is the operation's name on the wire. Agents
    reject unknown fields, so every new field needs a default. Default values are not sent.
    """

    @classmethod
    def wire_name(cls) -> str:
        return str(cls.__struct_config__.tag)

    @classmethod
    def reply_type(cls) -> type[Reply_co]:
        """Return the type argument of the subclass, such as `str` for `Operation[str]`."""
        generic_base = vars(cls)["__orig_bases__"][0]
        reply_type: type[Reply_co] = get_args(generic_base)[0]
        return reply_type

    @classmethod
    def read_reply(cls, response: Response) -> Reply_co:
        """Return the result from the operation's final frame, or raise the error it carries."""
        if response.error is not None:
            raise error_from_wire(response.error)
        return from_plain(
            response.result, cls.reply_type(), thing=f"the response to `{cls.wire_name()}`"
        )

    def to_call(self) -> Call:
        fields = to_plain(self)
        return Call(operation=fields.pop("operation"), fields=fields)


def pack_frame(frame: Struct) -> bytes:
    return bytes(msgpack.packb(to_plain(frame), unicode_errors="replace"))


def create_unpacker() -> Any:
    return msgpack.Unpacker(max_buffer_size=MESSAGE_MAX)


def get_fleet_lock_path(owner: str) -> str:
    """Return the mutex of the commands for the fleet file, whose owner is "", or for a project."""
    return f"/run/stead-project-{owner}.lock" if owner else FLEET_LOCK_PATH
