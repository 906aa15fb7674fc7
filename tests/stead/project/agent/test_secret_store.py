"""Test the agent's operation that stores secrets, on a simulated ring."""

import pytest

from stead.project.agent import secret_store
from stead.project.agent_protocol.operations import StoreSecrets
from steadlib.messages import to_plain
from supervisor.model.secrets import sealed
from tests.support.sim.fleet.commands import GROUP, list_readers
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = pytest.mark.simulation


def test_a_value_is_stored_for_the_named_readers_or_else_for_the_present_ones(
    tmp_path, monkeypatch
):
    with simulated_fleet(tmp_path) as fleet:
        host, _ = fleet.add_hosts(2)
        fleet.wait(5)

        def send(request):
            fields = to_plain(request)
            reply = host.send_command(fields.pop("command"), **fields)
            return request.read_reply(reply or None)  # The simulator has a list for an empty reply.

        monkeypatch.setattr(secret_store, "send", send)
        ring = host.internals.ring
        for value, readers in (("first", ["h1"]), ("second", [])):
            request = StoreSecrets(group=GROUP, values={"key": value}, readers=readers, by="ann")
            secret_store.store_secrets(request)
            assert sealed.read(ring.records, ring.identity.key, f"{GROUP}/key") == value
            assert list_readers(host) == ["h1"]
