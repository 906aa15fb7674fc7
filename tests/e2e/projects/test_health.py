"""End-to-end tests of health checks, `stead status`, rollbacks and other daily operations.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

import os
import re
import signal
import subprocess
import time
from urllib.parse import urlencode

import pytest

from tests.support.lab.databases import create_stateful_project
from tests.support.lab.deployments import DOMAIN, fetch_pages
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.status import break_server, generate_load, read_status
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
DEFAULT_SETTINGS = 'healthy-for = "3s"\nbackup-at = "never"\n'


def deploy(ann, count, settings=DEFAULT_SETTINGS):
    """Deploy the greeter with a health check that does not use the home page."""
    hosts = ann.lab.boot(count)
    ann.lab.point_dns(DOMAIN, *hosts)
    ann.create("greeter", settings).commit("habitat/plan.toml", '}}/"', '}}/healthz"')
    ann.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    ann.commit()
    return hosts


def await_first_problem(ann):
    """Wait up to 30 s for `stead status` to fail, and return the first line of its output."""
    deadline = time.monotonic() + 30
    while True:
        has_time = time.monotonic() < deadline
        code, output = read_status(ann)
        if code:
            assert code == Exit.PROBLEM_FOUND, output
            return output.splitlines()[0]
        assert has_time, output


def test_a_release_that_fails_requests_is_rolled_back(ann, lab):
    hosts = deploy(ann, 3, 'backup-at = "never"\n')
    # First every request for /cart fails, and then every fifth. Each host gets 17 requests per
    # second, and the rollback must limit the damage to 25 requests.
    for condition in ("$request =~ /cart/", "$request =~ /cart/ && ++$::count % 5 == 0"):
        break_server(ann, condition)
        with generate_load(lab, hosts, 17) as codes:
            ann.stead("up", code=Exit.SERVICE_FAILED)
        print(f"{condition}: {len(codes) - codes.count('200')} of {len(codes)} requests failed")
        assert 0 < len(codes) - codes.count("200") <= 25
        ann.git("revert", "--no-edit", "HEAD")

    # A broken home page is detected even without traffic.
    break_server(ann, r"$request =~ m{^GET / }")
    ann.stead("up", code=Exit.SERVICE_FAILED)
    ann.git("revert", "--no-edit", "HEAD")
    assert fetch_pages(lab, hosts) == {"one fine"}

    # A good release fails no request.
    ann.commit("server.pl", '"one"', '"two"')
    with generate_load(lab, hosts, 17) as codes:
        ann.stead("up")
    assert set(codes) == {"200"}
    assert fetch_pages(lab, hosts) == {"two fine"}
    assert ann.json("status")["health"] == "healthy"


def test_status_reports_cause_of_outage(ann, lab):
    first, second = deploy(ann, 2)
    # The server rejects visitors while /opt/refuse exists, but still passes its health check.
    break_server(ann, '$request !~ /healthz/ && -e "/opt/refuse"', status=400)
    ann.stead("up")
    lab.run(first, "touch /opt/refuse")
    assert "HTTP 400" in await_first_problem(ann)
    ann.stead("up", code=Exit.SERVICE_FAILED)
    current = ann.json("releases")[0]["number"]
    assert "HTTP 400" in ann.run("rollback", str(current)).stderr
    lab.run(first, "rm /opt/refuse")
    ann.stead("status")

    # Repeated crashes are reported until the next change.
    for _ in range(2):
        lab.run(first, "stead svc status greeter --wait 60; kill -9 $(cat /hab/svc/greeter/PID)")
        time.sleep(5)
    assert "crashed 2 times" in await_first_problem(ann)
    ann.stead("set", "MOOD=fixed")
    ann.stead("status")

    # An unreachable host is reported, and receives the changes when it returns.
    lab.power_off(second)
    assert "is unreachable" in await_first_problem(ann)

    ann.stead("set", "MOOD=alone")
    ann.stead("set", "MOOD=wrong")
    ann.stead("rollback")
    assert fetch_pages(lab, [first]) == {"one alone"}
    lab.power_on(second)
    until(
        "the rebooted host has the new value",
        lambda: fetch_pages(lab, [second]) == {"one alone"},
        within_s=180,
    )


def test_status_reports_full_disk_and_lost_database_host(ann, lab):
    first, second = lab.boot(2)
    create_stateful_project(ann, "redis", has_files=False)
    ann.stead("up", *format_host_options([first, second]))
    data = "/hab/svc/greeter/data"
    lab.run(second, f"mount -t tmpfs -o size=8m tmpfs {data}; cat /dev/zero > {data}/filler")
    assert "disk full on web2" in await_first_problem(ann)
    lab.run_checked(second, f"umount {data}")
    until("the project is healthy", lambda: read_status(ann)[0] == 0, within_s=90)

    lab.power_off(first)
    assert f"the host with the data, {first}, is missing" in await_first_problem(ann)
    consequence = "symptom: greeter-redis is down"
    until("Redis is reported as down", lambda: consequence in read_status(ann)[1], within_s=90)


def test_rollback_uses_history_shared_by_two_users(ann, lab):
    (host,) = deploy(ann, 1, 'healthy-for = "1s"\nbackup-at = "never"\n')
    bob = ann.clone("bob")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    ann.stead("down", "--yes")
    bob.stead("set", "MOOD=bad")
    ann.stead("up")
    bob.stead("rollback")
    assert fetch_pages(lab, [host]) == {"two fine"}
    # A second rollback needs an entry number: 1 is the first deployment, and 3 is Bob's `set`.
    ann.stead("rollback", code=Exit.CONFLICT)
    bob.stead("rollback", "1")
    assert fetch_pages(lab, [host]) == {"one fine"}
    ann.stead("rollback", "3")
    assert fetch_pages(lab, [host]) == {"two bad"}
    ann.stead("rollback", "99", code=Exit.NOT_FOUND)
    # The history lists the three rollbacks, the `set` and the two deployments, newest first.
    assert [(row["by"], row["changed"]) for row in bob.json("releases")] == [
        ("ann", "code, MOOD"),
        ("bob", "code"),
        ("bob", "MOOD"),
        ("bob", "MOOD"),
        ("ann", "code"),
        ("ann", ""),
    ]

    # Bob cannot add a host from a checkout that lacks Ann's new setting.
    ann.commit("stead.toml", "", 'memory = "512M"\n')
    ann.stead("up")
    (second,) = lab.boot(1)
    assert "memory" in bob.stead("host", "add", second, code=Exit.CONFLICT)


def test_staging_domain_conflict_password_protection_and_maintenance_mode(ann, lab):
    (host,) = deploy(ann, 1, 'healthy-for = "1s"\nbackup-at = "never"\n')
    staging = f"staging.{DOMAIN}"
    lab.point_dns(staging, host)
    ann.stead("down", "--yes")
    ann.commit("stead.toml", "", f'[environments.staging]\nhosts = ["{host}"]\npassword = true\n')
    # Staging cannot take production's domain, even while production is down.
    assert "belongs to greeter" in ann.stead(
        "up", "--env=staging", f"--domain={DOMAIN}", code=Exit.CONFLICT
    )
    ann.stead("up", "--env=staging", f"--domain={staging}")
    ann.stead("up")
    assert lab.get(host, DOMAIN) == "one fine"
    assert "password" in lab.get(host, staging)

    password = ann.json("password", "--env=staging")["password"]
    request = f"curl -sk -u any:{password} --resolve {staging}:443:{lab.address(host)}"
    response = subprocess.run(
        [*lab.nsenter, *request.split(), "--noproxy", "*", f"https://{staging}/"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert response.stdout == "one fine"
    ann.stead("status", "--env=staging")

    # The maintenance page escapes its message.
    ann.stead("maintenance", "on", "--message=Back <soon>")
    assert "Back &lt;soon&gt;" in lab.get(host, DOMAIN)
    assert "maintenance" in ann.json("status")
    ann.stead("maintenance", "off")
    assert lab.get(host, DOMAIN) == "one fine"


def test_monitoring_commands_and_web_ui_work_from_project_directory(ann, lab):
    (host,) = deploy(ann, 1, 'healthy-for = "1s"\nbackup-at = "never"\n')
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    assert "ann" in {row["by"].partition("@")[0] for row in ann.json("events", "--kind=rollout")}
    assert ann.json("incident", "list")["incidents"] == []
    assert "figures" in ann.json("metrics")
    hostname = lab.run(host, "uname -n").stdout.strip()
    assert ann.json("--on", hostname, "why", "greeter")
    ann.stead("--on", "unknown", "why", code=Exit.NOT_FOUND)

    def get(url, *options):
        jar = ann.home / "cookies"
        command = ["curl", "-sL", "--noproxy", "*", "-b", jar, "-c", jar, *options, url]
        return subprocess.check_output([*lab.nsenter, *command], text=True)

    # The web UI's login link works only once, and its rollback form rejects stale requests.
    with ann.enter_lab_network().start("open", "--no-browser") as process:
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
            until(
                "the rollback has finished",
                lambda: fetch_pages(lab, [host]) == {"one fine"},
                within_s=90,
            )
        finally:
            os.killpg(process.pid, signal.SIGINT)
    assert process.returncode == 0
    assert lab.run(host, "stead sup token list --json").stdout.strip() == "[]"


def test_status_follows_redirects_on_password_protected_site(ann, lab):
    (host,) = deploy(ann, 1, f"{DEFAULT_SETTINGS}password = true\n")
    # This Perl fragment redirects each page to /login, which returns HTTP 500.
    redirect = r'" . ($request =~ /login/ ? 500 : "302 Found\r\nLocation: /login\r\nNote:") . "'
    break_server(ann, '$request !~ /healthz/ && -e "/opt/broken"', status=redirect)
    ann.enter_lab_network().stead("up")
    assert ann.json("status")["visits"]
    lab.run(host, "touch /opt/broken")
    assert "HTTP 500" in await_first_problem(ann)
