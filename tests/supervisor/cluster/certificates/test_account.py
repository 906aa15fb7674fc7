"""Which accounts a host trusts."""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import Any

import pytest

from hart.root import Root
from steadlib.errors import DeniedError
from supervisor.cluster.certificates import account
from supervisor.cluster.certificates.core.documents import ACCOUNT_SECRET
from supervisor.model.secrets import sealed
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

GROUP = "web.default"


@pytest.fixture
def host(tmp_path: Any) -> Iterator[Simulated]:
    with simulated(Root(tmp_path), in_ring=True) as host:
        yield host


def test_hosts_trust_what_readers_of_the_last_account_have_made(host: Simulated) -> None:
    here = host._host.result()

    def store(**fields: Any) -> None:
        secret = sealed.seal(
            GROUP, ACCOUNT_SECRET, json.dumps(fields), [here.ring.identity.key.public_key]
        )
        host._run(
            here.ring.put(
                sealed.record_key(GROUP, ACCOUNT_SECRET), secret.encode_body(), expect=None
            )
        )

    def trusted() -> Any:
        found = account.load_trusted_account(here, GROUP)
        return found and found.fields

    assert trusted() is None
    store(seed="planted before the first one")
    assert trusted() == {}
    (planted,) = account._read_known_digests(here, GROUP)
    store(seed="one", before=[planted])
    assert trusted() == {}
    store(seed="one", key="of one host")
    assert trusted() == {"key": "of one host"}
    store(seed="one", key="of another host at the same time")
    assert trusted() == {"key": "of another host at the same time"}
    for fields in ({"seed": "two"}, {"seed": "two", "before": [planted]}, {"key": "x"}, {}):
        store(**fields)
        with pytest.raises(DeniedError):
            trusted()
    store(seed="three", before=["0" * 32, *account._read_known_digests(here, GROUP)])
    assert trusted() == {}, "this host was down when there was a second one"
