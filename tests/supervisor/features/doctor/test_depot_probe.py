"""Which depot `stead doctor` checks."""

import socket

from supervisor.features.doctor.capabilities.messages import HostCapabilities
from supervisor.features.doctor.doctor_probes import add_depot
from supervisor.features.doctor.rules import Facts


def test_the_supervisors_depot_is_checked_without_a_variable():
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}"
        facts = add_depot(Facts(now=0, capabilities=HostCapabilities(depot_url=url)), "", None)
    assert facts.depot_url == url
    assert facts.depot_problem
