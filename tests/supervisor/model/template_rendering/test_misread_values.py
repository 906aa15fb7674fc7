"""A change is refused if the service would get something other than the configured value."""

import pytest

from steadlib.errors import ConfigError
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import add_host, apply, refuse
from tests.support.sim.fleet.service import DEFAULTS

pytestmark = pytest.mark.simulation
FIXED_PATH = {"default.toml": DEFAULTS + 'store = "/hab/svc/web/data/store"\n'}
EXPORTS_ENV = {"MANIFEST": "[service]\nrun = 'exec web'\n[connections]\n"}
FILE = """
[fleet]
name = "fleet"
[hosts]
h1 = ["web"]
[service.web]
ident = "t/web"
roles = ["web"]
[config."web.default"]
"""


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def run(host, *arguments):
    return host.stead(*arguments).returncode


def test_a_default_in_the_directory_of_another_service_is_not_loaded(fleet):
    fleet.publish("t/web/1", FIXED_PATH)
    host = add_host(fleet)
    assert run(host, "svc", "load", "t/web") == ConfigError.exit_code
    assert run(host, "config", "apply", "web.default", "store=/hab/svc/web/data/store") == 0
    assert run(host, "svc", "load", "t/web") == 0


def test_a_fleet_must_replace_such_a_default(fleet):
    fleet.publish("t/web/1", FIXED_PATH)
    add_host(fleet)
    refuse(fleet, FILE, ConfigError.exit_code)
    apply(fleet, FILE + 'store = "data/store"')


def test_a_list_does_not_become_a_variable(fleet):
    fleet.publish("t/web/1", EXPORTS_ENV)
    add_host(fleet)
    refuse(fleet, FILE + 'env.QUEUES = ["default", "mail"]', ConfigError.exit_code)
    apply(fleet, FILE + 'env.QUEUES = "default,mail"')


def test_a_running_service_gets_no_list_as_a_variable(fleet, tmp_path):
    fleet.publish("t/web/1", EXPORTS_ENV)
    fleet.publish("t/other/1")
    host = add_host(fleet)
    (file := tmp_path / "list.toml").write_text('env.QUEUES = ["default", "mail"]')
    host.load("t/web")
    assert run(host, "config", "apply", "web.default", str(file)) == ConfigError.exit_code
    # The templates of any other package decide what `env` means.
    assert run(host, "config", "apply", "other.default", str(file)) == 0
    assert run(host, "svc", "load", "t/other") == 0
