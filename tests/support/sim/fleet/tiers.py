"""A simulated fleet of two hosts, and short fleet files for its services web, db and cache."""

import pytest

from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.service import DEFAULTS


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        for port, name in enumerate(("db", "cache"), start=5000):
            fleet.publish(f"t/{name}/1", {"default.toml": DEFAULTS.replace("8080", str(port))})
        fleet.add_hosts(2)
        fleet.wait(5)
        yield fleet


def declare(name, config=None, *, ident="", settings="", policy=""):
    """Return the tables of a service that runs on both hosts."""
    ident = ident or f"t/{name}"
    table = "" if config is None else f'[config."{name}.default"]\n{config}\n'
    return (
        f'[service.{name}]\nident = "{ident}"\nroles = ["app"]\n{settings}\n'
        f'[service.{name}.update]\nmin_healthy_time = "2s"\n{policy}\n{table}'
    )


def build_file(*services):
    return '[hosts]\nh1 = ["app"]\nh2 = ["app"]\n' + "".join(services)


def build_tiers(db_word, web_config, *others):
    web = declare("web", web_config, settings='binds = ["db:db.default"]')
    return build_file(declare("db", f'word = "{db_word}"'), web, *others)


def serves(fleet, name, **config):
    return all(host.serves(name, **config) for host in fleet.hosts)
