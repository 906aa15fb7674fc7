"""Write and apply the files of several owners, and read what a simulated ring runs for them."""

from supervisor.model.site_access import get_rules
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.owners import owned_by
from tests.support.sim.fleet.sites import read_proxy_context

GOOD, BAD, NEWER = "t/web/1", "t/web/2", "t/web/3"


def build_file(name, ident=GOOD, *, hosts="h1 h2", domain=None, keys="", tables=""):
    domain = f"{name}.example.org" if domain is None else domain
    lines = ['[fleet]\ncertificates = "none"\nisolate = true\nprivate-network = false\n[hosts]']
    lines += [f'{host} = ["web"]' for host in hosts.split()]
    lines += [f'[service.{name}]\nident = "{ident}"\nroles = ["web"]']
    lines += [f'domains = ["{domain}"]' if domain else "publish = []"]
    lines += ['update.min_healthy_time = "2s"\nwarm_up = 1', keys, tables]
    return "\n".join(lines)


def apply(fleet, owner, text, *options, code=0):
    with owned_by(owner):
        return fleet_files.apply(fleet, text, "--yes", *options, code=code)


def refuse(fleet, owner, text):
    with owned_by(owner):
        return " ".join(fleet_files.refuse(fleet, text, 6, "--yes").stderr.split())


def list_processes(fleet, name):
    return [item for item in fleet.processes if item.service == name]


def list_running(fleet, name):
    return [host.name for host in fleet.hosts if host.process(name) is not None]


def read_versions(fleet, name):
    processes = filter(None, (host.process(name) for host in fleet.hosts))
    return {process.config["release"].rsplit("/", 1)[0] for process in processes}


def read_rules(fleet, site):
    return get_rules(read_proxy_context(fleet.hosts[0])["cfg"], site)
