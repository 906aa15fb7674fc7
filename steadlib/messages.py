"""Convert between typed messages and the plain values that JSON and msgpack carry.

The transports, such as wire.py, enforce size limits. Unknown fields are ignored, so that a newer
version can add fields.
"""

from typing import Any

import msgspec

from steadlib.errors import FormatError


def to_plain(message: object) -> Any:
    """Convert a message to dictionaries, lists and scalars. Fields that are UNSET are omitted."""
    return msgspec.to_builtins(message, builtin_types=(bytes,))


def from_plain[T](value: object, message_type: type[T], *, thing: str) -> T:
    """Validate a value from another process. `thing` names it in the FormatError."""
    try:
        return msgspec.convert(value, message_type, builtin_types=(bytes,))
    except msgspec.ValidationError as error:
        raise FormatError(thing, f"is invalid: {error}") from None
