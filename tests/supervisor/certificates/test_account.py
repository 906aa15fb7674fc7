"""Test of which replicated ACME account secrets a host trusts.

Any ring member can overwrite the secret. A replacement must therefore prove that its author could
read the previous one, by keeping its `seed` or listing its digest in `before`.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import DeniedError
from supervisor.certificates import account
from supervisor.certificates.core.documents import ACCOUNT_SECRET
from supervisor.model.secrets import sealed
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

GROUP = "web.default"


@pytest.fixture
def host(tmp_path: Any) -> Iterator[SimulatedSupervisor]:
    with simulated(Root(tmp_path), in_ring=True) as host:
        yield host


def test_account_is_trusted_only_if_its_author_could_read_the_previous_one(
    host: SimulatedSupervisor,
) -> None:
    supervisor = host._host.result()

    def store(**fields: Any) -> None:
        secret = sealed.seal(
            GROUP, ACCOUNT_SECRET, json.dumps(fields), [supervisor.ring.identity.key.public_key]
        )
        host._run(
            supervisor.ring.put(
                sealed.record_key(GROUP, ACCOUNT_SECRET), secret.encode_body(), expect=None
            )
        )

    def load_trusted_fields() -> Any:
        """Return the account's fields except `seed` and `before`, or None if there is no
        account.
        """
        trusted_account = account.load_trusted_account(supervisor, GROUP)
        return trusted_account and trusted_account.fields

    assert load_trusted_fields() is None
    # The first account is trusted, because there is nothing to compare it with.
    store(seed="planted before the first one")
    assert load_trusted_fields() == {}
    (planted_digest,) = account._read_known_digests(supervisor, GROUP)
    # A new seed is trusted if it lists the previous account's digest.
    store(seed="one", before=[planted_digest])
    assert load_trusted_fields() == {}
    # Updates that keep the seed are trusted.
    store(seed="one", key="of one host")
    assert load_trusted_fields() == {"key": "of one host"}
    store(seed="one", key="of another host at the same time")
    assert load_trusted_fields() == {"key": "of another host at the same time"}
    # Without the current seed or digest, an account is rejected. An outdated digest is not enough.
    for fields in ({"seed": "two"}, {"seed": "two", "before": [planted_digest]}, {"key": "x"}, {}):
        store(**fields)
        with pytest.raises(DeniedError):
            load_trusted_fields()
    store(seed="three", before=["0" * 32, *account._read_known_digests(supervisor, GROUP)])
    assert load_trusted_fields() == {}, "a host that missed one account should trust the next"
