"""End-to-end tests of health checks, `stead status`, rollbacks and other daily operations.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

import os
import re
import signal
import subprocess
import time
from copy import copy
from urllib.parse import urlencode

import pytest

from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, fetch_pages
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.status import await_first_problem, break_server, generate_load
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def deploy(ann, count, settings=""):
    """Deploy the greeter with a health check that does not use the home page."""
    hosts = ann.lab.boot(count)
    ann.lab.point_dns(DOMAIN, *hosts)
    ann.create("greeter", f'{settings}backup-at = "never"\n')
    ann.commit("habitat/plan.toml", '}}/"', '}}/healthz"')
    ann.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    ann.commit()
    return hosts


def test_a_release_that_fails_requests_is_rolled_back(ann, lab):
    hosts = deploy(ann, 3)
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
    first, second = deploy(ann, 2, 'healthy-for = "3s"\n')
    # The server rejects visitors while /opt/refuse exists, but still passes its health check.
    break_server(ann, '$request !~ /healthz/ && -e "/opt/refuse"', status=400)
    ann.stead("up")
    lab.run(first, "touch /opt/refuse")
    assert "HTTP 400" in await_first_problem(ann)
    ann.stead("up", code=Exit.SERVICE_FAILED)
    current = ann.json("releases")[0]["number"]
    assert "HTTP 400" in ann.run("rollback", str(current), code=Exit.SERVICE_FAILED).stderr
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

    code = Exit.UNAVAILABLE  # That host still has the old values.
    ann.stead("set", "MOOD=alone", code=code)
    ann.stead("set", "MOOD=wrong", code=code)
    ann.stead("rollback", code=code)
    assert fetch_pages(lab, [first]) == {"one alone"}
    lab.power_on(second)
    until(
        "the rebooted host has the new value",
        lambda: fetch_pages(lab, [second]) == {"one alone"},
        within_s=180,
        interval_s=1,
    )


def test_daily_operations_on_one_host(ann, lab):
    """Each step continues with the deployment that the previous step has left."""
    (host,) = deploy(ann, 1, FAST_ROLLOUT)
    bob = ann.clone("bob")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    check_monitoring_commands(ann, lab, host)
    check_two_users_share_the_rollback_history(ann, bob, lab, host)
    check_web_ui_rolls_back(ann, lab, host)
    # While /opt/broken exists, this Perl fragment redirects each page to /login, which fails.
    redirect = r'" . ($request =~ /login/ ? 500 : "302 Found\r\nLocation: /login\r\nNote:") . "'
    break_server(ann, '$request !~ /healthz/ && -e "/opt/broken"', status=redirect)
    check_staging_has_its_own_domain_and_password(ann, lab, host)
    check_maintenance_mode(ann, lab, host)
    check_status_follows_redirects_behind_the_password(ann, lab, host)


def check_monitoring_commands(ann, lab, host):
    assert "ann" in {row["by"].partition("@")[0] for row in ann.json("events", "--kind=rollout")}
    assert ann.json("incident", "list")["incidents"] == []
    assert "figures" in ann.json("metrics")
    hostname = lab.run(host, "uname -n").stdout.strip()
    assert ann.json("--on", hostname, "why", "greeter")
    ann.stead("--on", "unknown", "why", code=Exit.NOT_FOUND)


def check_two_users_share_the_rollback_history(ann, bob, lab, host):
    ann.stead("down", "--yes")
    bob.stead("set", "MOOD=sad")
    ann.stead("up")
    bob.stead("rollback")
    assert fetch_pages(lab, [host]) == {"two fine"}
    # A second rollback needs an entry number: 1 is the first deployment, and 3 is Bob's `set`.
    ann.stead("rollback", code=Exit.CONFLICT)
    bob.stead("rollback", "1")
    assert fetch_pages(lab, [host]) == {"one fine"}
    ann.stead("rollback", "3")
    assert fetch_pages(lab, [host]) == {"two sad"}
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


def check_web_ui_rolls_back(ann, lab, host):
    ann.commit("server.pl", '"two"', '"three"')
    ann.stead("up")

    def get(url, *options):
        jar = ann.home / "cookies"
        command = ["curl", "-sL", "--noproxy", "*", "-b", jar, "-c", jar, *options, url]
        return subprocess.check_output([*lab.nsenter, *command], text=True)

    # The web UI's login link works only once, and its rollback form rejects stale requests.
    visitor = copy(ann)
    visitor.env = dict(ann.env)
    with visitor.enter_lab_network().start("open", "--no-browser") as process:
        try:
            link = next(line.strip() for line in process.stdout if line.startswith("http://"))
            page = get(link)
            assert "410" in get(link)
            # The update is unverified, because it has had no visitors.
            for text in (DOMAIN, ann.json("releases")[0]["commit"], ">unverified<"):
                assert text in page
            form = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))

            def roll_back(**changes):
                data = urlencode({**form, **changes})
                return get("http://127.0.0.1:9631/actions", "-HSec-Fetch-Site:none", "-d", data)

            assert "in the meantime" in roll_back(expected_revision=1, id="0" * 32)
            roll_back()
            until(
                "the previous release serves",
                lambda: fetch_pages(lab, [host]) == {"two sad"},
                within_s=90,
                interval_s=0.5,
            )
        finally:
            os.killpg(process.pid, signal.SIGINT)
    assert process.returncode == 0
    assert lab.run(host, "stead sup token list --json").stdout.strip() == "[]"
    # This waits for the end of the rollout, which has returned to the state of entry 3.
    assert ann.json("rollback", "3")["changed"] == []


def check_staging_has_its_own_domain_and_password(ann, lab, host):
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
    assert lab.get(host, DOMAIN) == "three sad"
    assert "password" in lab.get(host, staging)

    password = ann.json("password", "--env=staging")["password"]
    request = f"curl -sk -u any:{password} --resolve {staging}:443:{lab.address(host)}"
    response = subprocess.run(
        [*lab.nsenter, *request.split(), "--noproxy", "*", f"https://{staging}/"],
        capture_output=True,
        text=True,
        check=True,
    )
    assert response.stdout == "three fine"


def check_maintenance_mode(ann, lab, host):
    # The maintenance page escapes its message.
    ann.stead("maintenance", "on", "--message=Back <soon>")
    assert "Back &lt;soon&gt;" in lab.get(host, DOMAIN)
    assert "maintenance" in ann.json("status")
    ann.stead("maintenance", "off")
    assert lab.get(host, DOMAIN) == "three sad"


def check_status_follows_redirects_behind_the_password(ann, lab, host):
    assert ann.enter_lab_network().json("status", "--env=staging")["visits"]
    lab.run(host, "touch /opt/broken")
    assert "HTTP 500" in await_first_problem(ann, "--env=staging")
