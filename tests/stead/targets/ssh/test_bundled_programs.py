"""The setup stops before it starts anything, if a host cannot close the ports that it should."""

from types import SimpleNamespace

import pytest

from stead.files.fleet_file import parse_fleet_file
from stead.hosts import nftables
from stead.targets.ssh.bundled_programs import HostPrograms
from stead.targets.ssh.connections import Connections
from steadlib.errors import ErrorCode, SteadError
from tests.support.errors import raises_error
from tests.support.fleet.ring_states import MEMBER_IDS

WEB, DB = MEMBER_IDS


@pytest.fixture
def install(monkeypatch):
    """Return a function that sets up two new hosts, on one of which a script fails."""

    def install(failing_script, settings, service):
        def log_in(connections, entry):
            return sessions[entry]

        class Session:
            def __init__(self, login):
                self.login, self.shown_name = login, login.label

            def run(self, script):
                if self is sessions[DB] and failing_script in script:
                    raise SteadError(DB, "failed", exit_code=1)

        table = {
            "fleet": {"name": "shop", **settings},
            "hosts": {WEB: [], DB: ["db"]},
            "service": {"db": {"ident": "acme/db", "roles": ["db"], **service}},
        }
        monkeypatch.setattr(Connections, "log_in", log_in)
        survey = SimpleNamespace(has_nft=failing_script == nftables.TEST_SCRIPT)
        with Connections(parse_fleet_file(table, "fleet.toml")) as connections:
            sessions = {entry: Session(login) for entry, login in connections.logins.items()}
            programs = HostPrograms(connections, {WEB: survey, DB: survey}, sources=None)
            programs.choose(None, is_new_ring=True)
            programs.install()
            assert connections.usable == [WEB, DB]

    return install


@pytest.mark.parametrize("script", ["INSTALL_SCRIPT", "TEST_SCRIPT"])
@pytest.mark.parametrize(
    ("settings", "service", "tables"),
    [
        ({}, {}, ["fleet"]),
        ({"isolate": False}, {"isolate": True}, ["service.db"]),
        ({}, {"isolate": True}, ["fleet", "service.db"]),
    ],
)
def test_a_host_without_a_firewall_is_refused(install, script, settings, service, tables):
    with raises_error(ErrorCode.NO_FIREWALL, tables=tables):
        install(getattr(nftables, script), settings, service)


def test_a_fleet_without_isolation_needs_no_firewall(install):
    install(nftables.INSTALL_SCRIPT, {"isolate": False}, {})
