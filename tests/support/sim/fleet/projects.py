"""Run the commands of the project `shop` against a simulated ring."""

import json
from contextlib import contextmanager
from types import SimpleNamespace

import pytest

from stead.apply.ring import Ring
from stead.cli.project import connecting, setting_variables
from stead.cli.project.variable_store import VariableStore
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.fleet import TIMESTAMP, simulated_fleet
from tests.support.sim.fleet.isolation import assuming_isolation
from tests.support.sim.fleet.owners import owned_by
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.sites import serving_sites

GROUP = "shop.default"
GOOD, BAD, NEWER = (f"t/shop/{version}/{TIMESTAMP}" for version in (1, 2, 3))


class Shop:
    """The project. `up` applies a file that stands for the translation of `stead.toml`."""

    def __init__(self, fleet):
        self.fleet, self.host = fleet, fleet.hosts[0]

    def up(self, release=GOOD, *options, hosts="h1 h2", domain="shop.example.org", code=0, more=""):
        lines = ['[fleet]\ncertificates = "none"\nisolate = true\nprivate-network = false\n[hosts]']
        lines += [f'{host} = ["web"]' for host in hosts.split()]
        lines += [f'[service.shop]\nident = "{release}"\nroles = ["web"]\ndomains = ["{domain}"]']
        lines += ['update_strategy = "rolling"\nupdate.min_healthy_time = "2s"\nwarm_up = 1', more]
        with owned_by("shop"):
            text = "\n".join(lines)
            return fleet_files.apply(self.fleet, text, "--yes", "--retry", *options, code=code)

    def run(self, *arguments, stdin="", code=0):
        result = self.host.stead(*arguments, stdin=stdin)
        assert result.returncode == code, result.stdout + result.stderr
        return result

    def read_json(self, *arguments):
        return json.loads(self.run(*arguments, "--json").stdout)

    def read_running(self, key):
        """Return a rendered value, which all running processes must share."""
        processes = filter(None, (host.process("shop") for host in self.fleet.hosts))
        (value,) = {process.config[key] for process in processes}
        return value

    def read_config(self):
        return fleet_files.read_stored_config(self.fleet, GROUP)

    def list_secrets(self):
        return sorted(self.host.send_command("fleet inspect")["groups"][GROUP]["secrets"])

    def list_history(self):
        rows = self.read_json("releases")
        return [(row["number"], row["command"], row["changed"]) for row in rows]


@contextmanager
def _open_ring(checkout, **_):
    ring = Ring.choose(None, "shop")
    yield SimpleNamespace(), ring, ring.fetch_state()


@contextmanager
def _set_up_hosts(checkout, **_):
    with _open_ring(checkout) as (_, ring, state):
        yield VariableStore(checkout, ring, state, state.members)


@pytest.fixture
def shop(tmp_path, monkeypatch):
    directory = tmp_path / "shop"
    directory.mkdir()
    (directory / "stead.toml").write_text('name = "shop"\nhosts = ["root@h1", "root@h2"]\n')
    monkeypatch.chdir(directory)
    monkeypatch.setattr(connecting, "open_ring", _open_ring)
    monkeypatch.setattr(setting_variables, "set_up_hosts", _set_up_hosts)
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet), assuming_isolation():
        fleet.publish("t/shop/1")
        fleet.publish("t/shop/2", CRASHES)
        fleet.publish("t/shop/3")
        fleet.add_hosts(3)
        fleet.wait(5)
        yield Shop(fleet)
