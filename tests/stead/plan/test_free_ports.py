"""A new service avoids the ports on which other programs of its hosts listen."""

import pytest

from stead.files.fleet_file import parse_fleet_file
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from supervisor.fleet.core.needs import PackageNeeds
from tests.support.fleet_planning import complete_or_refuse

FILE = {
    "fleet": {"certificates": "none", "isolate": False},
    "hosts": {"me@h1": ["web"], "me@h2": []},
    "service": {"shop": {"ident": "t/shop", "roles": ["web"]}},
}
SETUP = HostSetup(member_ids={"me@h1": "1" * 32, "me@h2": "2" * 32})


@pytest.mark.parametrize(("member_id", "port"), [("1" * 32, 8002), ("2" * 32, None)])
def test_only_the_ports_of_its_own_hosts_count(member_id, port):
    fleet = complete_or_refuse(
        parse_fleet_file(FILE, "shop.toml", owner="shop"),
        RingState.build_empty("shop"),
        {"shop": PackageNeeds(release="t/shop/1/20260101000000", port=8000)},
        SETUP,
        listening_ports={member_id: frozenset({8000, 8001})},
    )
    assert fleet.implied_values.get("shop.default", {}).get(("port",)) == port
