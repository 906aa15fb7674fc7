"""Tests for how often peer discovery polls EC2.

A host polls while it has no peers. In a ring, only one designated member keeps polling.
"""

import asyncio
import random

import pytest

from steadlib.clouds.aws.client import DEFAULT_TARGET
from steadlib.errors import UnavailableError
from supervisor.features.clouds.aws.join import source
from supervisor.features.clouds.aws.join.core import polling
from supervisor.features.clouds.aws.join.core.selector import parse_selector
from supervisor.ring.sources import NoRing


class FakeAws:
    """An AWS client that lists one instance, counts its calls, and fails while `down` is true."""

    def __init__(self):
        self.metadata, self.calls, self.down = self, 0, False

    async def identity(self):
        raise UnavailableError("instance metadata", "cannot be reached")

    async def list_instances(self, *_, **__):
        self.calls += 1
        if self.down:
            raise UnavailableError("AWS", "does not answer")
        return [{"InstanceId": "i-1", "State": {"Name": "running"}, "PrivateIpAddress": "10.0.0.1"}]


class FakeRing(NoRing):
    """A ring in which this member is the designated poller if `is_poller` is true."""

    def __init__(self, *, alone, is_poller=False):
        self.is_alone, self.is_poller = alone, is_poller

    def alone(self):
        return self.is_alone

    def should_poll(self, _):
        return self.is_poller


@pytest.fixture
def count_polls(monkeypatch):
    """Return a function that runs four discovery rounds and returns the number of API calls."""
    monkeypatch.setattr(polling, "EC2_POLL_S", (0.0, 0.0))
    monkeypatch.setattr(source, "EC2_TICK_S", 0.0)

    def count(ring, *, down=False):
        async def main():
            aws = FakeAws()
            ec2_source = source.Ec2Source(
                "s",
                parse_selector("tag:ring=prod"),
                DEFAULT_TARGET,
                lambda _: None,
                aws,
                coordinator=ring,
                random_source=random.Random(1),
            )
            addresses = ec2_source.addresses()
            results = [await anext(addresses)]
            aws.down = down
            results += [await anext(addresses) for _ in range(3)]
            assert results == [{("10.0.0.1", 9638)}] * 4
            return aws.calls

        return asyncio.run(main())

    return count


def test_host_without_peers_keeps_polling(count_polls):
    assert count_polls(FakeRing(alone=True)) == 4


def test_only_the_designated_member_of_a_ring_keeps_polling(count_polls):
    assert count_polls(FakeRing(alone=False, is_poller=True)) == 4
    assert count_polls(FakeRing(alone=False)) == 1


def test_addresses_are_kept_while_aws_is_unavailable(count_polls):
    assert count_polls(FakeRing(alone=True), down=True) == 4
