"""End-to-end tests of projects that deploy a container image.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import sqlite3
from contextlib import closing

import pytest

from steadlib.errors import ConflictError, ServiceError
from tests.support.lab.deployments import DOMAIN, fetch_pages
from tests.support.lab.image_project import create_project
from tests.support.lab.isolation import (
    DATABASE_SETTING,
    LIST_VISIBLE_SCRIPT,
    PORT_SCAN_SCRIPT,
    list_listeners,
    run_as,
)
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.packages.image_application import write_application
from tests.support.packages.oci_archive import file

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_undeclared_data_and_database_url_survive_an_update_and_a_restore(
    ann: Laptop, lab: Lab
) -> None:
    """Data outside the declared volumes blocks an update until its directory is declared."""
    (host,), (new_host,) = lab.boot(1, with_disk=True), lab.boot(1)
    with closing(sqlite3.connect(":memory:")) as database:
        database.execute("CREATE TABLE orders (item)")
        template = file("app/empty", database.serialize())
    # At its first start, the container creates a database that belongs to UID 33 and GID 44.
    setup = "[ -e /data/orders ] || { cat empty >/data/orders; chown 33:44 /data/orders; }"
    # It also needs a secret to start, which is therefore set before the first deployment.
    env = ["SETUP=: ${ADMIN_TOKEN?}; " + setup]
    create_project(ann, f'{DATABASE_SETTING}hosts = ["{host}"]\n', template, Env=env)
    ann.stead("set", "ADMIN_TOKEN", stdin="needed at the first start\n")
    lab.point_dns(DOMAIN, host)
    ann.stead("up", "--image=image.tar", f"--host={host}", f"--domain={DOMAIN}")
    assert lab.run(host, "test -s /hab/svc/greeter/data/data/orders").returncode == 0
    assert ann.json("status")["problems"] == []  # A backup without that volume would have failed.
    old_url = ann.run("run", "printenv", "DATABASE_URL").stdout.strip()
    ann.stead("set", "DSN", stdin=f"{old_url}?sslmode=disable\n")

    # Files outside a volume are a problem, and block backups and updates.
    ann.stead("run", "sh", "-c", "mkdir -m 700 uploads; echo a >uploads/a; chown -R 1000 uploads")
    problems = ann.json("status", code=Exit.PROBLEM_FOUND)["problems"]
    assert any("/app/uploads" in problem for problem in problems)
    ann.stead("backup", code=ServiceError.exit_code)
    write_application(ann.folder / "image.tar", "two")
    ann.commit()
    assert 'volumes = ["/app/uploads"]' in ann.run("up", code=ServiceError.exit_code).stderr
    assert fetch_pages(lab, [host]) == {"one"}
    # Once the directory is a volume, the update succeeds without downtime.
    ann.commit("habitat/plan.toml", '\nvolumes = ["/data"', '\nvolumes = ["/app/uploads", "/data"')
    with lab.send_requests(host, DOMAIN) as responses:
        ann.stead("up")
    assert set(responses) == {"one", "two"}

    ann.stead("backup", f"--copy-to={ann.home / 'copy'}")
    lab.power_off(host)
    # The files keep their owners inside the container, even if the new host assigns other IDs.
    lab.run(new_host, "useradd --system shifts-the-user-ids")
    lab.point_dns(DOMAIN, new_host)
    ann.stead("restore", f"--host={new_host}", f"--from={ann.home / 'copy'}", "--yes")
    script = "cat uploads/a; stat -c %u:%g uploads/a /data/orders"
    assert ann.run("run", "sh", "-c", script).stdout.split() == ["a", "1000:0", "33:44"]
    assert fetch_pages(lab, [new_host]) == {"two"}
    assert ann.json("status")["problems"] == []

    # The restore also updates a variable that contains the URL of PostgreSQL.
    url, dsn = ann.run("run", "printenv", "DATABASE_URL", "DSN").stdout.split()
    assert url != old_url
    assert dsn == f"{url}?sslmode=disable"
    address = "127.0.0.1:5432"
    assert run_as(lab, new_host, "greeter", PORT_SCAN_SCRIPT, address) == [address]


def test_container_can_access_only_its_own_database_and_secrets(ann: Laptop, lab: Lab) -> None:
    hosts = lab.boot(2, with_disk=True)
    create_project(ann, DATABASE_SETTING)
    applications = {"greeter": ("production", hosts), "greeter-staging": ("staging", hosts[:1])}
    ann.stead("plan", "init", "--image=image.tar")
    for name, (environment, own_hosts) in applications.items():
        lab.point_dns(f"{name}.test", *own_hosts)
        ann.stead(
            "up", f"--env={environment}", *format_host_options(own_hosts), f"--domain={name}.test"
        )
        ann.stead("set", f"--env={environment}", "API_TOKEN", stdin=f"secret-of-{name}\n")
        ann.commit()
        assert fetch_pages(lab, own_hosts, f"{name}.test") == {"one"}
    listeners = {host: list_listeners(lab, host) for host in hosts}
    for name, (environment, own_hosts) in applications.items():
        for host in own_hosts:
            place = (f"--env={environment}", f"--host={host}")
            url = ann.run("run", *place, "printenv", "DATABASE_URL").stdout
            database = url.split("@")[1].split("/")[0]
            # Map each address on which either environment listens to the user who owns it.
            users = listeners[hosts[0]] | listeners[hosts[1]]
            for target, user in listeners[host].items():
                users[f"host.docker.internal:{target.partition(':')[2]}"] = user
            users = {target: user for target, user in users.items() if user.startswith("hab-greet")}
            reached = run_as(lab, host, name, PORT_SCAN_SCRIPT, *users)
            assert {users[target] for target in reached} == {
                f"hab-{name}",
                f"hab-{name}-postgresql",
            }
            # The supervisor's HTTP port, 9631, must be unreachable.
            assert run_as(
                lab, host, name, PORT_SCAN_SCRIPT, database, "host.docker.internal:9631"
            ) == [database]
            secrets = {
                word
                for word in run_as(lab, host, name, LIST_VISIBLE_SCRIPT)
                if "secret" in word or "KEY" in word
            }
            assert secrets == {f"secret-of-{name}"}
    write_application(ann.folder / "image.tar", "two")
    ann.commit()
    with lab.send_requests(hosts[0], DOMAIN) as responses:
        ann.stead("up")
        ann.stead("rollback")
    assert set(responses) == {"one", "two"}
    assert fetch_pages(lab, hosts) == {"one"}


@pytest.mark.usefixtures("compose_program")
def test_an_omission_stops_the_first_deployment_until_the_advice_is_followed(
    ann: Laptop, lab: Lab
) -> None:
    (host,) = lab.boot(1)
    create_project(ann, "")
    web = f"web: {{image: {ann.folder.name}, env_file: .env.prod}}"
    (ann.folder / "compose.yml").write_text(f"services: {{{web}, search: {{image: solr}}}}")
    lab.point_dns(DOMAIN, host)
    options = (f"--host={host}", f"--domain={DOMAIN}")
    ann.stead("up", "--image=image.tar", *options, code=ConflictError.exit_code)
    ann.stead("up", "--yes", code=ConflictError.exit_code)
    assert lab.run(host, "test -e /hab").returncode != 0
    (ann.folder / ".env.prod").write_text("TITLE=Shop\n")
    ann.stead("set", "--from", ".env.prod")
    ann.stead("up", "--accept", "service.search")
    assert ann.run("run", "sh", "-c", '[ "$TITLE" = Shop ] && echo set').stdout.strip() == "set"
