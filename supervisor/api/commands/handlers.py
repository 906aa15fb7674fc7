"""The registry that maps each request type to its handler function."""

from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final, get_type_hints

from msgspec.structs import fields

from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.messages import Request

HandlerFunction = Callable[[Host, Any, ProgressCallback], Awaitable[object]]


@dataclass(frozen=True)
class Handler:
    """A registered handler. The `handler` decorator explains the two flags."""

    request_type: type[Request[Any]]
    function: HandlerFunction
    required_fields: frozenset[str]
    has_redacted_text: bool
    allows_empty_group: bool


# The handlers of each command name. Those with more required fields come first.
HANDLERS: Final[dict[str, list[Handler]]] = {}


def handler[F: HandlerFunction](
    *, quotes_services: bool = False, allows_empty_group: bool = False
) -> Callable[[F], F]:
    """Register a function as the handler for the type of its `request` parameter.

    Set `quotes_services` if the reply quotes text from services in which configuration values are
    replaced by placeholders. Administrators receive the real values.

    Set `allows_empty_group` if the group does not need to have services yet. A misspelled group
    name then causes only a warning.
    """

    def register(function: F) -> F:
        request_type = get_type_hints(function)["request"]
        required = frozenset(field.encode_name for field in fields(request_type) if field.required)
        variants = HANDLERS.setdefault(request_type.command_name(), [])
        assert all(
            other.request_type.required_role is request_type.required_role for other in variants
        )
        variants.append(
            Handler(request_type, function, required, quotes_services, allows_empty_group)
        )
        variants.sort(key=lambda variant: -len(variant.required_fields))
        return function

    return register


def find_handler(request: Mapping[str, object]) -> Handler | None:
    """Return the handler for a request that has not been validated yet.

    Some request types share a command name, such as the status of one group and the status of all
    groups. In that case, choose the most specific type whose required fields are all present.
    """
    if variants := HANDLERS.get(str(request.get("command"))):
        return next(
            (variant for variant in variants if variant.required_fields <= request.keys()),
            variants[-1],
        )
    return None
