"""Who can download a fleet's packages, and what a removal and `stead down` take away."""

import subprocess

import pytest

from tests.support.lab.laptop import Exit
from tests.support.lab.old_release import OldLaptop
from tests.support.lab.small_fleet import create_repository, format_hosts
from tests.support.release_builds import build_released
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1500)]

DATA = "/hab/svc/web/data"
JOB = f"""
[process.report]
run = "[ -e {DATA}/go ] || exit 0; rm {DATA}/go; sleep 25; touch {DATA}/finished"
every = "2s"
"""
SECRET = '[secret.color]\nkeys = ["web.default:color"]\n'
OPEN_FLEET = """\
[fleet]
name = "shop"
isolate = false

[hosts]
{hosts}
[service.greeter]
plan = "."
roles = ["web"]
update.min_healthy_time = "1s"
"""


def list_packages(lab, host, token=""):
    """Ask the depot from outside the fleet, and return the HTTP status."""
    url = f"https://{lab.address(host)}:9636/v1/depot/pkgs/shop"
    options = ["--oauth2-bearer", token] if token else []
    argv = ["curl", "-sk", "--max-time", "30", "--noproxy", "*", "-o/dev/null", "-w%{http_code}"]
    return subprocess.check_output([*lab.nsenter, *argv, *options, url], text=True)


def read_depot_token(lab, host):
    return lab.run(host, "cat /hab/sup/default/depot-token").stdout.split()[1]


def read_ring_keys(lab, host, suffix=""):
    return lab.run(host, f"cat /hab/cache/keys/*.sym.key{suffix}").stdout


def start_job(lab, host):
    lab.run_checked(host, f"rm -f {DATA}/finished; touch {DATA}/go")
    until("the job starts", lambda: lab.run(host, f"test -e {DATA}/go").returncode, within_s=60)


def has_job_finished(lab, host):
    return lab.run(host, f"test -e {DATA}/finished").returncode == 0


def remove_with_command(laptop, host):
    laptop.run("host", "remove", host, "--yes")
    laptop.commit()


def remove_with_commit(laptop, host):
    laptop.commit("fleet.toml", format_hosts(host), "")
    laptop.run("apply", "--yes")


def remove_with_two_applies(laptop, host):
    laptop.commit("fleet.toml", format_hosts(host), "")
    laptop.run("apply", "--yes", "--wait", "0")
    laptop.run("apply", "--yes")


@pytest.mark.parametrize(
    "remove", [remove_with_command, remove_with_commit, remove_with_two_applies]
)
def test_a_removed_host_finishes_its_job_loses_its_access_and_can_return(lab, ann, remove):
    first, second = lab.boot(2)
    create_repository(ann, first, second)
    ann.commit("web/plan.toml", new=JOB)
    ann.commit("fleet.toml", "[fleet]\n", "[fleet]\nisolate = false\n")  # The depot's port is open.
    ann.commit("fleet.toml", "[service.web]\n", '[service.web]\njobs = "each-host"\n')
    ann.commit("fleet.toml", "[service.web]\n", "[service.web]\nseparate-data = true\n")
    ann.commit("fleet.toml", 'color = "red"\n', SECRET)
    ann.run("apply", code=Exit.USAGE)  # The secret has no value, but the package is uploaded.
    assert list_packages(lab, first) == "401"
    ann.env["STEAD_SECRET_COLOR"] = "crimson"
    ann.run("apply")
    del ann.env["STEAD_SECRET_COLOR"]
    key, token = read_ring_keys(lab, second), read_depot_token(lab, first)
    assert list_packages(lab, first, token) == "200"

    start_job(lab, second)
    remove(ann, second)
    assert has_job_finished(lab, second)
    assert (
        lab.run(second, "grep -rl --exclude-dir=logs --exclude-dir=pkgs crimson /hab").stdout == ""
    )
    assert read_ring_keys(lab, second, "*") == ""
    assert read_ring_keys(lab, first) not in ("", key)
    assert list_packages(lab, first, token) == "401"
    ann.run("apply", "--dry-run")

    ann.commit("fleet.toml", "[hosts]\n", f"[hosts]\n{format_hosts(second)}")
    ann.commit("web/src/word", "first", "second")
    ann.run("apply")
    assert "crimson" in lab.run(second, "cat /hab/svc/web/hooks/run").stdout
    assert has_job_finished(lab, second)
    ann.run("status")

    plan = ann.stead("down", "--purge", code=Exit.CONFLICT)
    assert "/hab/svc/web" in plan
    assert "/var/lib/stead-depot" in plan
    start_job(lab, first)
    ann.run("down", "--yes")
    assert has_job_finished(lab, first)


def test_a_lost_host_is_expelled_and_returns_only_when_it_is_listed_and_stopped(lab, ann):
    first, second = lab.boot(2)
    create_repository(ann, first, second)
    ann.run("apply")
    key = read_ring_keys(lab, first)
    lab.power_off(second)
    ann.run("host", "remove", second, "--yes")
    assert read_ring_keys(lab, first) not in ("", key)
    ann.run("host", "remove", second, "--yes", code=Exit.UNAVAILABLE)  # Its login is forgotten.

    lab.power_on(second)
    ann.commit("fleet.toml", "[hosts]\n", f"[hosts]\n{format_hosts(second)}")
    ann.commit("web/src/word", "first", "second")
    ann.run("apply", "--yes", code=Exit.CONFLICT)
    lab.run_checked(second, "systemctl stop stead")
    ann.run("apply", "--yes")
    assert read_ring_keys(lab, second) == read_ring_keys(lab, first)
    ann.run("status")


def test_deleting_the_line_of_a_lost_host_replaces_the_ring_key(lab, ann):
    first, second = lab.boot(2)
    create_repository(ann, first, second)
    ann.run("apply")
    key = read_ring_keys(lab, first)
    lab.power_off(second)
    lab.run_checked(first, "systemctl restart stead")  # The ring forgets the member.
    ann.commit("fleet.toml", format_hosts(second), "")

    ann.run("apply", code=Exit.CONFLICT)
    assert read_ring_keys(lab, first) == key
    ann.run("apply", "--yes")
    assert read_ring_keys(lab, first) not in ("", key)
    ann.run("apply", "--dry-run")
    ann.run("status", "--check")


def test_a_host_that_leaves_a_stopped_fleet_loses_its_secrets(lab, ann):
    first, second = lab.boot(2)
    create_repository(ann, first, second)
    ann.run("apply")
    key = read_ring_keys(lab, first)
    ann.run("down", "--yes")
    ann.commit("fleet.toml", format_hosts(second), "")

    ann.run("apply", "--yes")

    assert read_ring_keys(lab, first) not in ("", key)
    assert read_ring_keys(lab, second) == ""


def start_older_fleet(lab, ann, hosts):
    """Apply a fleet without isolation with Stead 0.5.0."""
    old = OldLaptop(lab, build_released("5c25f994"), ann.home)
    ann.folder = old.create("greeter").folder
    (ann.folder / "stead.toml").unlink()
    (ann.folder / "fleet.toml").write_text(OPEN_FLEET.format(hosts=format_hosts(*hosts)))
    ann.commit()
    old.run("apply", "--yes")
    assert list_packages(lab, hosts[0]) == "200"


def request_greetings(lab, host):
    return lab.send_requests(host, "greeter.test:8000", secure=False)


@pytest.mark.cold
def test_an_upgrade_closes_the_depot_without_a_failed_request(lab, ann):
    first, second = hosts = lab.boot(2)
    start_older_fleet(lab, ann, hosts)
    ann.commit("fleet.toml", "isolate = false\n", "")
    with request_greetings(lab, second) as responses:
        ann.run("apply", "--yes", code=Exit.CONFLICT)
        ann.commit("fleet.toml", "[fleet]\n", "[fleet]\nisolate = false\n")
        ann.run("apply", "--yes")
        ann.run("apply", "--dry-run")
        ann.run("status")
    assert set(responses) == {"one fine"}
    assert list_packages(lab, first) == "401"
    ann.commit("server.pl", '"one"', '"two"')
    ann.run("apply")
    assert lab.get(second, "greeter.test:8000", secure=False) == "two fine"


@pytest.mark.cold
def test_the_depot_closes_although_an_older_host_is_absent(lab, ann):
    first, second, third = hosts = lab.boot(3)
    start_older_fleet(lab, ann, hosts)
    lab.power_off(second)
    lab.run_checked(third, "mv /home/deploy/.ssh /home/deploy/keys")
    with request_greetings(lab, first) as responses:
        # The third host runs, but cannot be upgraded.
        ann.run("apply", "--yes", code=Exit.CONFLICT)
        (lab.get_root(third) / "home/deploy/keys").rename(lab.get_root(third) / "home/deploy/.ssh")
        ann.run("apply", "--yes", code=Exit.UNAVAILABLE)
        assert list_packages(lab, first) == "401"
        lab.power_on(second)
        until(
            "the older host serves",
            lambda: lab.get(second, "greeter.test:8000", secure=False) == "one fine",
            within_s=120,
            interval_s=2,
        )
        ann.run("host", "remove", second, "--yes")
        ann.commit()
        ann.run("apply")
    assert set(responses) == {"one fine"}
    assert read_ring_keys(lab, second, "*") == ""
