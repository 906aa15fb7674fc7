"""Tests for a secret's fallback, the previous value that is stored along with a new value.

In a locked ring, an operator's signature approves each value. Signing a new secret must not approve
a fallback that was never approved before.
"""

from types import SimpleNamespace

from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.secrets import sealed
from supervisor.ring.lock.core import progress
from supervisor.ring.lock.core.proofs import Intent

KEY = sealed.record_key("web.default", "password")


def seal(value):
    return sealed.seal("web.default", "password", value, [MemberKey(bytes(32)).public_key])


def as_record(secret):
    return SimpleNamespace(key=KEY, body=secret.encode_body())


def test_only_an_approved_value_becomes_a_fallback():
    approved = seal("old")
    # An intent is what the operator signed. Its claims identify the approved value.
    intent = Intent(KEY, revision=1, allowed=tuple(progress.list_claims(as_record(approved))))
    # The claims carry over to the new secret only if its fallback is that value.
    for fallback, claims in ((approved, intent.allowed), (seal("other"), ()), (None, ())):
        record = as_record(seal("new").with_fallback(fallback))
        assert progress.list_secret_fallback(record, intent) == claims


def test_a_fallback_that_does_not_fit_is_omitted():
    large = seal("x" * 65536)
    assert sealed.parse(large.with_fallback(large).encode_body()) == large
