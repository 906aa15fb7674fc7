"""Test that only the ring's members can download from the depot that Stead runs for a fleet."""

import pytest

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from stead.agent.depot_certificate import ensure_certificate, read_authority
from steadlib.errors import DeniedError
from steadlib.server.tls import TlsFiles
from supervisor.base import clock
from supervisor.fleet.depot_token import DepotToken
from supervisor.fleet.depot_token_file import store_token
from supervisor.service.depot.depot_access import Depots
from tests.support.depot.private_packages import PrivateOrigins, iter_endpoints
from tests.support.depot.running_depot import running_depot
from tests.support.sim.fleet.fleet import simulated_fleet

URL = "https://192.0.2.1:9636"


@pytest.mark.slow
@pytest.mark.asyncio
async def test_a_private_depot_tells_anonymous_callers_only_its_health(tmp_path):
    async with running_depot(tmp_path / "depot", is_private=True) as depot:
        origins, admitted = PrivateOrigins(depot, tmp_path / "w"), set()
        for method, path, headers in iter_endpoints(depot.prefix):
            if (await origins.request(method, path, headers, None)).status != 401:
                admitted.add(path)
        assert await depot.get("/ready") == 200
    assert admitted - {"/ready"} == {"/v1/status"}


@pytest.mark.asyncio
async def test_a_host_sends_the_shared_token_to_the_fleets_depot(tmp_path):
    root, release = Root(tmp_path / "host"), Ident.parse("t/web/1/20260101000000")
    certificate = tmp_path / "tls.pem"
    ensure_certificate(certificate, "192.0.2.1", clock.wall())
    tls = TlsFiles(certificate=certificate, key=certificate)
    async with running_depot(tmp_path / "depot", tls=tls, is_private=True) as depot:
        depots = Depots(InstalledTree(root), KeyCache(root.keys), {}, switch=False)
        depots.use_declared(depot.url, read_authority(certificate))
        with pytest.raises(DeniedError):
            await depots.has_release(None, release)
        token = await depot.token("fleet", "read")
        depots.use_token_source(lambda url: token)
        assert await depots.has_release(None, release) is False


@pytest.mark.simulation
def test_members_learn_the_token_for_one_depot_and_do_not_show_it(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        depot_host, member = fleet.add_hosts(2)
        fleet.wait(5)
        store_token(depot_host.root, URL, "hunter2")
        depot_host.send_command("fleet depot token")
        fleet.wait(2)
        for host in (depot_host, member):
            tokens = host.internals.parts[DepotToken]
            assert (tokens.find(URL), tokens.find("https://192.0.2.2:9636")) == ("hunter2", "")
        records = str(member.send_command("ring records", prefix="", reveal=True))
        assert "depot-token" in records
        assert "hunter2" not in records
        assert b"hunter2".hex() not in records
