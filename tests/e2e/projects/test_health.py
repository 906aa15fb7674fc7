"""A project's rollouts and status reflect what its users get."""

import os
import re
import signal
import subprocess
import time
from urllib.parse import urlencode

import pytest

from tests.support.lab.databases import create
from tests.support.lab.deployments import DOMAIN, pages
from tests.support.lab.laptop import naming
from tests.support.lab.status import break_server, load, read_status
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
PLAIN = 'healthy-for = "3s"\nbackup-at = "never"\n'


def deploy(ann, count, more=PLAIN):
    """Deploy the greeter with a health check that does not use the home page."""
    hosts = ann.lab.boot(count)
    ann.lab.point(DOMAIN, *hosts)
    ann.create("greeter", more).commit("habitat/plan.toml", '}}/"', '}}/healthz"')
    ann.stead("up", *naming(hosts), f"--domain={DOMAIN}")
    ann.commit()
    return hosts


def await_first_problem(ann):
    """Return the first line of the first failing status, which must come within 30 s."""
    deadline = time.monotonic() + 30
    while True:
        has_time = time.monotonic() < deadline
        code, output = read_status(ann)
        if code:
            assert code == 12, output
            return output.splitlines()[0]
        assert has_time, output


def test_a_release_that_fails_requests_is_rolled_back(ann, hosts):
    servers = deploy(ann, 3, 'backup-at = "never"\n')
    for condition in ("$request =~ /cart/", "$request =~ /cart/ && ++$::count % 5 == 0"):
        break_server(ann, condition)
        with load(hosts, servers, 17) as codes:
            ann.stead("up", code=11)
        print(f"{condition}: {len(codes) - codes.count('200')} of {len(codes)} requests failed")
        assert 0 < len(codes) - codes.count("200") <= 25
        ann.git("revert", "--no-edit", "HEAD")

    break_server(ann, r"$request =~ m{^GET / }")
    ann.stead("up", code=11)
    ann.git("revert", "--no-edit", "HEAD")
    assert pages(hosts, servers) == {"one fine"}

    ann.commit("server.pl", '"one"', '"two"')
    with load(hosts, servers, 17) as codes:
        ann.stead("up")
    assert set(codes) == {"200"}
    assert pages(hosts, servers) == {"two fine"}
    assert ann.json("status")["health"] == "healthy"


def test_status_names_the_cause_of_an_outage(ann, hosts):
    first, second = deploy(ann, 2)
    break_server(ann, '$request !~ /healthz/ && -e "/opt/refuse"', status=400)
    ann.stead("up")
    hosts.run(first, "touch /opt/refuse")
    assert "HTTP 400" in await_first_problem(ann)
    ann.stead("up", code=11)
    current = ann.json("releases")[0]["number"]
    assert "HTTP 400" in ann.run("rollback", str(current)).stderr
    hosts.run(first, "rm /opt/refuse")
    ann.stead("status")

    for _ in range(2):
        hosts.run(first, "stead svc status greeter --wait 60; kill -9 $(cat /hab/svc/greeter/PID)")
        time.sleep(5)
    assert "crashed 2 times" in await_first_problem(ann)
    ann.stead("set", "MOOD=fixed")
    ann.stead("status")

    hosts.lose(second)
    assert "is unreachable" in await_first_problem(ann)

    ann.stead("set", "MOOD=alone")
    ann.stead("set", "MOOD=wrong")
    ann.stead("rollback")
    assert pages(hosts, [first]) == {"one alone"}
    hosts.switch_on(second)
    until("it has caught up", lambda: pages(hosts, [second]) == {"one alone"}, within_s=180)


def test_status_names_a_full_disk_and_a_lost_database_host(ann, hosts):
    first, second = hosts.boot(2)
    create(ann, "redis", has_files=False)
    ann.stead("up", *naming([first, second]))
    data = "/hab/svc/greeter/data"
    hosts.run(second, f"mount -t tmpfs -o size=8m tmpfs {data}; cat /dev/zero > {data}/filler")
    assert "disk full on web2" in await_first_problem(ann)
    hosts.feed(second, f"umount {data}", b"")
    until("the project is healthy", lambda: read_status(ann)[0] == 0, within_s=90)

    hosts.lose(first)
    assert f"the host with the data, {first}, is missing" in await_first_problem(ann)
    consequence = "symptom: greeter-redis is down"
    until("the ring has noticed", lambda: consequence in read_status(ann)[1], within_s=90)


def test_a_rollback_follows_the_history_of_two_laptops(ann, hosts):
    (host,) = deploy(ann, 1, 'healthy-for = "1s"\nbackup-at = "never"\n')
    bob = ann.clone("bob")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    ann.stead("down", "--yes")
    bob.stead("set", "MOOD=bad")
    ann.stead("up")
    bob.stead("rollback")
    assert pages(hosts, [host]) == {"two fine"}
    ann.stead("rollback", code=6)
    bob.stead("rollback", "1")
    assert pages(hosts, [host]) == {"one fine"}
    ann.stead("rollback", "3")
    assert pages(hosts, [host]) == {"two bad"}
    ann.stead("rollback", "99", code=5)
    assert [(row["by"], row["changed"]) for row in bob.json("releases")] == [
        ("ann", "code, MOOD"),
        ("bob", "code"),
        ("bob", "MOOD"),
        ("bob", "MOOD"),
        ("ann", "code"),
        ("ann", ""),
    ]

    ann.commit("stead.toml", "", 'memory = "512M"\n')
    ann.stead("up")
    (second,) = hosts.boot(1)
    assert "memory" in bob.stead("host", "add", second, code=6)


def test_staging_takes_nothing_from_production_and_can_be_protected(ann, hosts):
    (host,) = deploy(ann, 1, 'healthy-for = "1s"\nbackup-at = "never"\n')
    staging = f"staging.{DOMAIN}"
    hosts.point(staging, host)
    ann.stead("down", "--yes")
    ann.commit("stead.toml", "", f'[environments.staging]\nhosts = ["{host}"]\npassword = true\n')
    assert "belongs to greeter" in ann.stead("up", "--env=staging", f"--domain={DOMAIN}", code=6)
    ann.stead("up", "--env=staging", f"--domain={staging}")
    ann.stead("up")
    assert hosts.get(host, DOMAIN) == "one fine"
    assert "password" in hosts.get(host, staging)

    password = ann.json("password", "--env=staging")["password"]
    request = f"curl -sk -u any:{password} --resolve {staging}:443:{hosts.address(host)}"
    response = subprocess.run(
        [*hosts.nsenter, *request.split(), "--noproxy", "*", f"https://{staging}/"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert response.stdout == "one fine"
    ann.stead("status", "--env=staging")

    ann.stead("maintenance", "on", "--message=Back <soon>")
    assert "Back &lt;soon&gt;" in hosts.get(host, DOMAIN)
    assert "maintenance" in ann.json("status")
    ann.stead("maintenance", "off")
    assert hosts.get(host, DOMAIN) == "one fine"


def test_a_project_is_operated_from_its_directory(ann, hosts):
    (host,) = deploy(ann, 1, 'healthy-for = "1s"\nbackup-at = "never"\n')
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    assert "ann" in {row["by"].partition("@")[0] for row in ann.json("events", "--kind=rollout")}
    assert ann.json("incident", "list")["incidents"] == []
    assert "figures" in ann.json("metrics")
    hostname = hosts.run(host, "uname -n").stdout.strip()
    assert ann.json("--on", hostname, "why", "greeter")
    ann.stead("--on", "unknown", "why", code=5)

    def get(url, *options):
        jar = ann.home / "cookies"
        command = ["curl", "-sL", "--noproxy", "*", "-b", jar, "-c", jar, *options, url]
        return subprocess.check_output([*hosts.nsenter, *command], text=True)

    with ann.reach_the_lab().start("open", "--no-browser") as process:
        try:
            link = next(line.strip() for line in process.stdout if line.startswith("http://"))
            page = get(link)
            assert "410" in get(link)
            for text in (DOMAIN, ann.json("releases")[0]["commit"], ">healthy<"):
                assert text in page
            form = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))

            def roll_back(**changes):
                data = urlencode({**form, **changes})
                return get("http://127.0.0.1:9631/actions", "-HSec-Fetch-Site:none", "-d", data)

            assert "in the meantime" in roll_back(expected_rollout="other", id="0" * 32)
            roll_back()
            until("the rollback", lambda: pages(hosts, [host]) == {"one fine"}, within_s=90)
        finally:
            os.killpg(process.pid, signal.SIGINT)
    assert process.returncode == 0
    assert hosts.run(host, "stead sup token list --json").stdout.strip() == "[]"


def test_redirects_are_followed_behind_a_password(ann, hosts):
    (host,) = deploy(ann, 1, f"{PLAIN}password = true\n")
    redirect = r'" . ($request =~ /login/ ? 500 : "302 Found\r\nLocation: /login\r\nNote:") . "'
    break_server(ann, '$request !~ /healthz/ && -e "/opt/broken"', status=redirect)
    ann.reach_the_lab().stead("up")
    assert ann.json("status")["visits"]
    hosts.run(host, "touch /opt/broken")
    assert "HTTP 500" in await_first_problem(ann)
