"""Tests for reading or creating the ring's encryption key in a fake SSM Parameter Store."""

import asyncio

import pytest

from steadlib.errors import DeniedError, InputError, NotFoundError
from supervisor.features.clouds.aws.ring_key import get_or_create_key


class FakeParameterStore:
    """An eventually consistent store in which the first `stale_reads` reads miss a new value."""

    def __init__(self, value="", *, stale_reads=0, refused=""):
        self.value, self.stale_reads, self.refused, self.calls = value, stale_reads, refused, []

    async def call(self, _, operation, **parameters):
        self.calls.append(operation)
        await asyncio.sleep(0)
        if operation == self.refused:
            raise DeniedError(
                "AWS", "this host's role may not call it", code="AccessDeniedException"
            )
        if operation == "PutParameter":
            if self.value:
                raise InputError("AWS", "exists", code="ParameterAlreadyExists")
            assert (parameters["Type"], parameters.get("Overwrite")) == ("SecureString", None)
            self.value = parameters["Value"]
            return {"Version": 1}
        if not self.value or self.stale_reads > 0:
            self.stale_reads -= bool(self.value)
            raise NotFoundError("AWS", "ParameterNotFound", code="ParameterNotFound")
        return {"Parameter": {"Value": self.value}}


def fetch_keys(store, *proposed_keys):
    """Call `get_or_create_key` concurrently, once for each proposed key."""

    async def main():
        return await asyncio.gather(
            *(
                get_or_create_key(store, "/stead/prod/ring-key", key, retry_delay_s=0)
                for key in proposed_keys
            )
        )

    return asyncio.run(main())


@pytest.mark.parametrize("stale_reads", [0, 4])
def test_concurrent_hosts_agree_on_one_key(stale_reads):
    store = FakeParameterStore(stale_reads=stale_reads)
    assert fetch_keys(store, "key a", "key b", "key c") == [store.value] * 3
    assert store.value in ("key a", "key b", "key c")


def test_existing_key_is_not_replaced():
    store = FakeParameterStore("key of the ring")
    assert fetch_keys(store, "another") == ["key of the ring"]
    assert store.calls == ["GetParameter"]


def test_without_a_new_key_nothing_is_created():
    store = FakeParameterStore()
    with pytest.raises(NotFoundError):
        fetch_keys(store, "")
    assert store.calls == ["GetParameter"]


def test_missing_write_permission_raises_denied_error():
    with pytest.raises(DeniedError):
        fetch_keys(FakeParameterStore(refused="PutParameter"), "key")
