"""Test how hosts create, load and prove the key of their role."""

import pytest

from supervisor.fleet import role_key
from tests.support.sim.fleet.aws import SNAPSHOT_URL
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = pytest.mark.simulation
SETTINGS = {"ring_snapshot": SNAPSHOT_URL, "role_key": "s3://fleet/roles/web"}


def test_hosts_share_one_key_and_a_copied_proof_is_invalid(tmp_path, monkeypatch):
    with simulated_fleet(tmp_path) as fleet:
        fleet.add_hosts(2, **SETTINGS)
        fleet.wait(60)
        first = fleet.hosts[0].internals
        build_proof = role_key.build_proof
        monkeypatch.setattr(role_key, "build_proof", lambda _, key: build_proof(first, key))
        fleet.add_host(**SETTINGS)
        fleet.wait(30)
        proven = sorted(role_key.read_proven_key(first, member) for member in first.ring.members)
        public_key = fleet.aws.role_keys["roles/web.pub"]
        assert proven == [b"", public_key, public_key]


def test_a_damaged_key_is_not_replaced(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.aws.role_keys["roles/web.key"] = b"short"
        host = fleet.add_host(**SETTINGS)
        fleet.wait(60)
        assert fleet.aws.role_keys == {"roles/web.key": b"short"}
        assert "roles/web.key" in host.internals.sync.hold_reason
