"""Tests for how the client chooses a suggestion when the depot rejects a request.

The client uses the error code. It parses the message only for old depots that send no code.
"""

import pytest

from depot import routes
from depot.client.advice import read_error_code, suggest_approval_steps
from depot.server.lifecycle.approval import ChannelRules, UnmetRequirements, raise_if_unapproved
from hart.ident import Ident
from steadlib.errors import ConflictError, ErrorCode


@pytest.mark.parametrize(
    ("approvers", "tested"), [(("tests",), True), (("ann",), False), (("ann", "bob"), False)]
)
def test_suggestion_covers_only_the_unmet_promotion_requirements(
    approvers: tuple[str, ...], tested: bool
) -> None:
    """The suggestion is unaffected by the message's wording or by an account named `tests`."""
    unmet = UnmetRequirements(
        rules=ChannelRules(required_approvals=2, requires_tests=True),
        approvers=approvers,
        are_tests_met=tested,
    )
    with pytest.raises(ConflictError) as sent:
        raise_if_unapproved("waits", {Ident("acme", "web"): unmet})
    code = read_error_code(routes.problem(sent.value) | {"detail": "reworded"})
    # "PROMOTE" stands for the command that a second approver would run.
    with pytest.raises(ConflictError) as received, suggest_approval_steps("PROMOTE"):
        raise ConflictError("promotion", "reworded", error_code=code or "")
    suggestion = received.value.next
    if len(approvers) < 2:
        assert "PROMOTE" in suggestion
    else:
        assert "PROMOTE" not in suggestion
    # `--junit` is part of the command that attaches test results.
    if tested:
        assert "--junit" not in suggestion
    else:
        assert "--junit" in suggestion


@pytest.mark.parametrize("code", [ErrorCode.CHANNEL_STATE_EXPIRED, "from_the_future", 7, [], None])
def test_unknown_and_client_side_error_codes_are_ignored(code: object) -> None:
    """A server must not be able to fake the result of a local check."""
    assert read_error_code({"error_code": code}) is None
