"""`stead down` stops a database only after its clients on all hosts."""

import pytest

from stead.targets.ssh.teardown import stop_clients
from steadlib.errors import UnavailableError, UsageError
from steadlib.messages import to_plain
from supervisor.api.commands.sup import ABANDONED_SHUTDOWN_S
from supervisor.model.messages.supervisor import BeginShutdown
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.tiers import build_tiers, fleet

__all__ = ["fleet"]  # A fixture.


class Connection:
    """A connection to a simulated host."""

    def __init__(self, host):
        self.host, self.label = host, host.name
        self.services = dict.fromkeys(host.internals.services)

    def send(self, request):
        fields = to_plain(request)
        reply = self.host.send_command(fields.pop("command"), **fields)
        return request.read_reply(reply or None)  # The simulator returns [] instead of None.


def list_running(fleet):
    return sorted(item.service for item in fleet.processes if item.ended_at is None)


@pytest.fixture(autouse=True)
def _one_thread(monkeypatch):
    monkeypatch.setattr(
        "stead.targets.ssh.teardown.map_concurrently", lambda items, work: list(map(work, items))
    )


def test_a_host_that_cannot_keep_the_order_stops_the_command_before_any_service(fleet):
    class OlderHost(Connection):
        def send(self, request):
            if isinstance(request, BeginShutdown):
                raise UsageError(request.command_name(), "is unknown")
            return super().send(request)

    apply(fleet, build_tiers("d1", 'word = "w1"'))
    hosts = [Connection(fleet.hosts[0]), OlderHost(fleet.hosts[1])]

    with pytest.raises(UnavailableError):
        stop_clients(hosts, may_interrupt=False)

    assert list_running(fleet) == ["db", "db", "web", "web"]
    stop_clients(hosts, may_interrupt=True)
    assert list_running(fleet) == ["db", "db", "web"]


def test_the_clients_stop_first_and_an_abandoned_shutdown_completes(fleet):
    apply(fleet, build_tiers("d1", 'word = "w1"'))

    stop_clients([Connection(host) for host in fleet.hosts], may_interrupt=False)

    assert list_running(fleet) == ["db", "db"]
    fleet.wait(30)
    assert list_running(fleet) == ["db", "db"]
    fleet.wait(ABANDONED_SHUTDOWN_S)
    assert list_running(fleet) == []
