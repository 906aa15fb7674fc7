"""Deploy the fleet of two sites on test hosts, and write to one of them."""

import shutil
import threading
import time
from contextlib import contextmanager
from itertools import count

from tests.support.lab.laptop import APPLICATIONS

SHOP, NOTES = "shop.example.test", "notes.example.test"
NUMBERS = count()


def declare_host(host, *roles):
    return f'"{host}" = {list(roles)}\n'


def create_repository(ann, hosts):
    ann.folder = repository = ann.home / "shop"
    shutil.copytree(APPLICATIONS / "two_sites", ann.folder)
    ann.git("init", "--quiet")
    for name in ("shop", "notes"):
        ann.folder = repository / name
        ann.run("plan", "init")
    ann.folder = repository
    lines = [declare_host(hosts[0], "web", "db", "cache")]
    lines += [declare_host(host, "web", "db") for host in hosts[1:]]
    authority = ann.lab.authority
    settings = f'certificates = "{authority.directory}"\ncertificates-trust = "{authority.trust}"\n'
    ann.commit("fleet.toml", "\n[hosts]\n", f"{settings}\n[hosts]\n{''.join(lines)}")
    for domain in (SHOP, NOTES):
        ann.lab.point_dns(domain, *hosts)


@contextmanager
def writing(lab, host):
    """Store orders in the background. Yield the stored names, and the times of the failures."""
    stored, failures, stop = [], [], threading.Event()

    def write():
        while not stop.wait(0.05):
            name, began_at = f"order-{next(NUMBERS)}", time.monotonic()
            if lab.get(host, SHOP, f"/add/{name}") == "stored":
                stored.append(name)
            else:
                failures.extend((began_at, time.monotonic()))

    (thread := threading.Thread(target=write)).start()
    try:
        yield stored, failures
    finally:
        stop.set()
        thread.join()
