"""Publish and declare database servers and their clients in a simulated fleet."""

import json
from contextlib import contextmanager

from tests.support.paths import PROJECT
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import read_declared_secret, read_stored_config
from tests.support.sim.fleet.service import DEFAULTS, PACKAGE

BINDS = 'binds = ["postgresql:postgresql.default"]'
REFERENCES = 'DATABASE_URL = "postgresql.url"'


def publish_server(fleet, kind, port, *, separates_accounts=True, chooses_standbys=True):
    """Publish a test service with the real package's schema for its accounts."""
    real = json.loads((PROJECT / "plans/postgresql/config.schema.json").read_text())
    accounts = real["properties"]["accounts"]
    if not separates_accounts:
        del accounts["additionalProperties"]["properties"]["database"]
    schema = {"properties": {"accounts": accounts}, "$defs": real["$defs"]}
    if chooses_standbys:
        schema["$comment"] = real["properties"]["settings"]["$comment"]
    if kind == "redis":
        schema["properties"]["accounts"] = False
    files = {
        "default.toml": DEFAULTS.replace("8080", str(port)) + "[application]\n",
        "config.schema.json": json.dumps({**schema, "additionalProperties": True}),
        "hooks/init": "#!/bin/sh\n# GROUP_FOUNDER\ntrue\n",  # It replicates, as the real one does.
    }
    fleet.publish(f"t/{kind}/1", files)


def publish_client(
    fleet, name, login="", *, kind="postgresql", connections=REFERENCES, version=1, files=None
):
    port = 8000 + sum(name.encode())
    files = {
        **(files or {}),
        "default.toml": DEFAULTS.replace("8080", str(port)) + f'[{kind}]\npassword = ""\n{login}\n',
        "BINDS_OPTIONAL": f"db=port\n{kind}=port\n",
        "service.toml": PACKAGE["service.toml"] + '[connections]\nshared = ["DATABASE_URL"]\n',
        "MANIFEST": f"[connections]\n{connections}\n",
    }
    return fleet.publish(f"t/{name}/{version}", files)


@contextmanager
def fleet_with_servers(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        publish_server(fleet, "postgresql", 5432)
        publish_server(fleet, "redis", 6379)
        fleet.add_hosts(2)
        fleet.wait(5)
        yield fleet


def declare(name, keys=BINDS, ident="", role="app"):
    return (
        f'[service.{name}]\nident = "{ident or f"t/{name}"}"\nroles = ["{role}"]\n'
        f'update.min_healthy_time = "2s"\n{keys}\n'
    )


def build_file(*tables, server=""):
    hosts = '[hosts]\nh1 = ["app", "db"]\nh2 = ["app"]\n'
    return hosts + (server or declare("postgresql", "", role="db")) + "".join(tables)


def read_config(fleet, service):
    return read_stored_config(fleet, f"{service}.default")


def read_secret(fleet, service, key):
    return read_declared_secret(fleet.hosts[0], f"{service}.default", key)
