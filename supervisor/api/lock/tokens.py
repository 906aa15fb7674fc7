"""Find the tokens that end when operators are removed."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.gossip.concurrency.tables import identify_revocation
from supervisor.model.lock.operator_list import Operator, OperatorList
from supervisor.ring.admission.admission import read_join_document
from supervisor.ring.admission.core import tokens
from supervisor.ring.remote_commands import operators


class IssuedToken(NamedTuple):
    """A token of either kind. `issuer` is empty unless an operator has signed for it."""

    description: str
    revocation_id: bytes
    issuer: bytes
    user: str = ""


def list_tokens(host: Host) -> Iterator[IssuedToken]:
    """Yield the tokens that are still valid. A session ends with its token."""
    for public_id, token in sorted(host.remote.get_trusted_tokens().items()):
        if not token.parent_id and clock.wall() < token.expires_at:
            row_id = identify_revocation(operators.DOCUMENT, public_id)
            yield IssuedToken(f"token {public_id} ({token.name})", row_id, token.issuer, token.name)
    document = read_join_document(host.ring)
    for token_id, entry in sorted(document.tokens.items()) if document is not None else ():
        if not entry.is_identity_document and not entry.explain_unusable(clock.wall()):
            row_id = identify_revocation(tokens.DOCUMENT, token_id)
            description = f"join token {tokens.abbreviate_id(token_id)}"
            yield IssuedToken(description, row_id, entry.issuer)


def is_ended(token: IssuedToken, before: OperatorList, after: OperatorList) -> bool:
    """Return whether a token's issuer is no longer an administrator, or its user is removed."""
    issuers = {operator.id for operator in after.operators if operator.is_administrator}
    removed = [entry for entry in before.operators if after.find_operator(entry.key) is None]
    users = _list_user_names(removed) - _list_user_names(after.operators)
    return token.issuer not in (b"", *issuers) or token.user in users


def _list_user_names(people: Iterable[Operator]) -> set[str]:
    """Return the names, also without the machine that `ssh-keygen` adds, as in `ann@laptop`."""
    names = {operator.name for operator in people}
    return (names | {name.partition("@")[0] for name in names}) - {""}
