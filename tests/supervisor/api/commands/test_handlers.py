"""Consistency checks for the control API's request types, handlers and reply types."""

from collections.abc import AsyncGenerator, AsyncIterator
from typing import get_args, get_origin, get_type_hints

import msgspec
import pytest

from steadlib.limits import OPERATOR_TOKEN_MAX_S
from steadlib.messages import from_plain
from supervisor.api.commands.handlers import HANDLERS, find_handler
from supervisor.model.messages.access import CreateOperatorToken
from supervisor.model.messages.lease import GetElection, ListElections
from supervisor.model.messages.service import ServiceResult


@pytest.mark.parametrize("name", sorted(HANDLERS))
def test_a_handler_returns_the_reply_that_its_request_declares(name):
    """A request subclasses `Request[Reply]`. If its handler streams, the reply type is None."""
    for handler in HANDLERS[name]:
        (declared,) = get_args(handler.request_type.__orig_bases__[0])
        returned = get_type_hints(handler.function)["return"]
        assert declared == (
            type(None) if get_origin(returned) in (AsyncGenerator, AsyncIterator) else returned
        )
        # The request picks a member of this union, so check each one separately.
        replies = get_args(declared) if declared == ServiceResult else [declared]
        # Creating a decoder fails for unsupported types.
        msgspec.msgpack.Decoder(tuple[handler.request_type, *replies])


def test_requests_with_the_same_command_name_are_distinguished_by_their_fields():
    assert find_handler({"command": "lease status"}).request_type is ListElections
    assert find_handler({"command": "lease status", "group": "db"}).request_type is GetElection


def test_an_operator_token_can_be_requested_for_its_longest_lifetime():
    request = from_plain(
        {"name": "ann", "for_s": OPERATOR_TOKEN_MAX_S}, CreateOperatorToken, thing="request"
    )
    assert request.lifetime_s == OPERATOR_TOKEN_MAX_S
