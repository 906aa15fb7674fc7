"""Projects whose application is an image."""

import sqlite3
from contextlib import closing

import pytest

from steadlib.errors import ServiceError
from tests.support.lab.deployments import DOMAIN, pages
from tests.support.lab.image_project import create_project
from tests.support.lab.isolation import CONNECT, DATABASE, SEARCH, list_listeners, run_as
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.packages.image_application import write_application
from tests.support.packages.oci_archive import file

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_undeclared_data_survives_an_update_and_a_restore(ann: Laptop, hosts: Lab) -> None:
    (host,), (new_host,) = hosts.boot(1, with_disk=True), hosts.boot(1)
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE orders (item)")
        template = file("app/empty", database.serialize())
    setup = ["SETUP=[ -e /data/orders ] || { cat empty >/data/orders; chown 33:44 /data/orders; }"]
    create_project(ann, "", template, Env=setup)
    hosts.point(DOMAIN, host)
    ann.stead("up", "--image=image.tar", f"--host={host}", f"--domain={DOMAIN}")
    assert hosts.run(host, "test -s /hab/svc/greeter/data/data/orders").returncode == 0

    ann.stead("run", "sh", "-c", "mkdir -m 700 uploads; echo a >uploads/a; chown -R 1000 uploads")
    assert any("/app/uploads" in warning for warning in ann.json("status")["warnings"])
    ann.stead("backup", code=ServiceError.exit_code)
    write_application(ann.folder / "image.tar", "two")
    ann.commit()
    assert 'volumes = ["/app/uploads"]' in ann.run("up", code=ServiceError.exit_code).stderr
    assert pages(hosts, [host]) == {"one"}
    ann.commit("habitat/plan.toml", '\nvolumes = ["/data"', '\nvolumes = ["/app/uploads", "/data"')
    with hosts.requests(host, DOMAIN) as responses:
        ann.stead("up")
    assert set(responses) == {"one", "two"}

    ann.stead("backup", f"--copy-to={ann.home / 'copy'}")
    hosts.lose(host)
    hosts.run(new_host, "useradd --system shifts-the-user-ids")
    hosts.point(DOMAIN, new_host)
    ann.stead("restore", f"--host={new_host}", f"--from={ann.home / 'copy'}", "--yes")
    script = "cat uploads/a; stat -c %u:%g uploads/a /data/orders"
    assert ann.run("run", "sh", "-c", script).stdout.split() == ["a", "1000:0", "33:44"]
    assert pages(hosts, [new_host]) == {"two"}
    assert ann.json("status")["problems"] == []


def test_an_image_reaches_only_its_own_database(ann: Laptop, hosts: Lab) -> None:
    members = hosts.boot(2, with_disk=True)
    create_project(ann, DATABASE)
    applications = {"greeter": ("production", members), "greeter-staging": ("staging", members[:1])}
    ann.stead("plan", "init", "--image=image.tar")
    for name, (environment, own_hosts) in applications.items():
        hosts.point(f"{name}.test", *own_hosts)
        ann.stead("up", f"--env={environment}", *naming(own_hosts), f"--domain={name}.test")
        ann.stead("set", f"--env={environment}", "API_TOKEN", given=f"secret-of-{name}\n")
        ann.commit()
        assert pages(hosts, own_hosts, f"{name}.test") == {"one"}
    listeners = {host: list_listeners(hosts, host) for host in members}
    for name, (environment, own_hosts) in applications.items():
        url = ann.run("run", f"--env={environment}", "printenv", "DATABASE_URL").stdout
        database = url.split("@")[1].split("/")[0]
        for host in own_hosts:
            users = listeners[members[0]] | listeners[members[1]]
            for target, user in listeners[host].items():
                users[f"host.docker.internal:{target.partition(':')[2]}"] = user
            users = {target: user for target, user in users.items() if user.startswith("hab-greet")}
            reached = run_as(hosts, host, name, CONNECT, *users)
            assert {users[target] for target in reached} == {
                f"hab-{name}",
                f"hab-{name}-postgresql",
            }
            assert run_as(hosts, host, name, CONNECT, database, "host.docker.internal:9631") == [
                database
            ]
            secrets = {
                word
                for word in run_as(hosts, host, name, SEARCH)
                if "secret" in word or "KEY" in word
            }
            assert secrets == {f"secret-of-{name}"}
    write_application(ann.folder / "image.tar", "two")
    ann.commit()
    with hosts.requests(members[0], DOMAIN) as responses:
        ann.stead("up")
        ann.stead("rollback")
    assert set(responses) == {"one", "two"}
    assert pages(hosts, members) == {"one"}


def test_a_copy_of_the_database_url_follows_a_restore(ann: Laptop, hosts: Lab) -> None:
    host, new_host = hosts.boot(2, with_disk=True)
    create_project(ann, f'{DATABASE}hosts = ["{host}"]\n', Env=["SETUP=: ${ADMIN_TOKEN?}"])
    ann.stead("set", "ADMIN_TOKEN", given="needed at the first start\n")
    ann.stead("up", "--image=image.tar")
    old_url = ann.run("run", "printenv", "DATABASE_URL").stdout.strip()
    ann.stead("set", "DSN", given=f"{old_url}?sslmode=disable\n")
    ann.stead("backup", f"--copy-to={ann.home / 'copy'}")
    hosts.lose(host)
    ann.stead("restore", f"--host={new_host}", f"--from={ann.home / 'copy'}", "--yes")
    url, copy = ann.run("run", "printenv", "DATABASE_URL", "DSN").stdout.split()
    assert url != old_url
    assert copy == f"{url}?sslmode=disable"
    assert run_as(hosts, new_host, "greeter", CONNECT, "127.0.0.1:5432") == ["127.0.0.1:5432"]
