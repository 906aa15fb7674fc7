"""Validate the depot's responses against the types in depot/messages.py.

`thing` names the subject of the request in error messages. If a response is invalid, the error
suggests checking whether the server is a depot.
"""

from depot.client import responses
from depot.client.advice import suggest_on_error
from steadlib.errors import FormatError
from steadlib.messages import from_plain


def read_body[T](raw: bytes, body_type: type[T], thing: str) -> T:
    return read_value(responses.decode(raw, thing), body_type, thing)


def read_value[T](value: object, value_type: type[T], thing: str) -> T:
    with suggest_on_error(FormatError, responses.IS_DEPOT):
        return from_plain(value, value_type, thing=thing)
