"""`stead down` stops a database only after its clients on all hosts."""

from stead.fleet.ssh.teardown import stop_clients
from steadlib.messages import to_plain
from supervisor.api.commands.sup import ABANDONED_SHUTDOWN_S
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
        return request.read_reply(self.host.send_command(fields.pop("command"), **fields))


def list_running(fleet):
    return sorted(item.service for item in fleet.processes if item.ended_at is None)


def test_the_clients_stop_first_and_an_abandoned_shutdown_completes(fleet, monkeypatch):
    # The simulator has one thread.
    monkeypatch.setattr(
        "stead.fleet.ssh.teardown.map_concurrently", lambda items, work: list(map(work, items))
    )
    apply(fleet, build_tiers("d1", 'word = "w1"'))

    stop_clients([Connection(host) for host in fleet.hosts])

    assert list_running(fleet) == ["db", "db"]
    fleet.wait(30)
    assert list_running(fleet) == ["db", "db"]
    fleet.wait(ABANDONED_SHUTDOWN_S)
    assert list_running(fleet) == []
