"""Dispatch the operations that a client sends to a host's agent to their handler functions.

The type annotation of a handler's first parameter identifies its operation. A handler that reports
progress or transfers data also takes a `channel` parameter.
"""

from collections.abc import Callable, Iterable, Mapping
from typing import Any, get_type_hints

from stead.agent.channel import Channel
from stead.hosts.protocol import Call, Operation, Response
from steadlib.errors import ConflictError, ErrorCode, SteadError
from steadlib.messages import from_plain
from supervisor.base.control.client import encode_failure

Handler = Callable[..., object]


def find_operation(handler: Handler) -> type[Operation[Any]]:
    operation: type[Operation[Any]] = next(iter(get_type_hints(handler).values()))
    return operation


def index_handlers(handlers: Iterable[Handler]) -> dict[str, Handler]:
    return {find_operation(handler).wire_name(): handler for handler in handlers}


def respond(
    call: Call, handlers: Mapping[str, Handler], channel: Channel | None = None
) -> Response:
    """Validate and run an operation, and return a response frame with its result or error."""
    try:
        if (handler := handlers.get(call.operation)) is None:
            raise ConflictError(
                "Stead on this host",
                "is too old for this command",
                next="stead up",
                error_code=ErrorCode.UNKNOWN_COMMAND,
            )
        request = from_plain(call.fields or {}, find_operation(handler), thing=call.operation)
        if "channel" in handler.__annotations__:
            return Response(result=handler(request, channel))
        return Response(result=handler(request))
    except (SteadError, OSError) as error:
        return Response(error=encode_failure(error, call.operation))
