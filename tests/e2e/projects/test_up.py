"""End-to-end tests of `stead up` and related commands, on fresh hosts that only run SSH.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
import time

import pytest

from tests.support.lab.backup_paths import locate_private_dir
from tests.support.lab.deployments import (
    DOMAIN,
    FAST_ROLLOUT,
    SECRET,
    deploy_greeter,
    fetch_pages,
    kill_command,
    read_until,
)
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


@pytest.mark.cold
def test_up_resumes_after_being_killed_at_any_step(ann: Laptop, lab: Lab) -> None:
    """Each run is killed shortly after it prints a progress message that no earlier run printed."""
    hosts, seen = lab.boot(2), set[str]()
    lab.point_dns(DOMAIN, *hosts)
    ann.create("greeter", FAST_ROLLOUT)
    while True:
        process, lines = ann.start("up", *format_host_options(hosts), f"--domain={DOMAIN}"), []
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line)
            step = "".join(filter(str.isalpha, line.replace("web1", "").replace("web2", "")))
            if step not in seen and not line.startswith((" ", "+ ", "https://", "error")):
                seen.add(step)
                time.sleep(0.1 * (len(seen) % 4))
                break
        else:
            process.communicate()
            assert process.returncode == 0, "".join(lines)
            break
        print(f"killed after: {lines[-1]}", end="", flush=True)
        kill_command(process)
    # Check that the command was really killed at many different steps.
    assert len(seen) >= 8
    assert fetch_pages(lab, hosts) == {"one fine"}
    assert ann.json("status")["problems"] == []
    for host in hosts:
        host_state = lab.run(
            host,
            "ls /hab/cache/keys/*.sym.key | wc -l; systemctl is-enabled stead; "
            "find /hab/projects -name '.incoming*'",
        )
        # The host has one cluster key, an enabled unit, and no partial upload.
        assert host_state.stdout.split() == ["1", "enabled"]


SHELL_PLAN = """pkg_name=greeter
pkg_origin=greeter
pkg_version=1.0.0
pkg_exports=([port]=port)
pkg_binds_optional=([redis]=port)
do_build() { :; }
do_install() { cp "$PLAN_CONTEXT/../server.pl" "$pkg_prefix"; }
"""
RUN_HOOK = """#!/bin/sh
export MOOD={{bind.redis.first.cfg.port}}
exec perl {{pkg.path}}/server.pl {{cfg.host}} {{cfg.port}}
"""


def test_a_shell_plan_gets_its_server_and_a_failed_visit_keeps_the_new_domain(
    ann: Laptop, lab: Lab
) -> None:
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    ann.create("greeter", FAST_ROLLOUT)
    (ann.folder / "habitat/plan.toml").unlink()
    (ann.folder / "habitat/plan.sh").write_text(SHELL_PLAN)
    (ann.folder / "habitat/hooks").mkdir()
    (ann.folder / "habitat/hooks/run").write_text(RUN_HOOK)
    ann.commit()

    ann.run("up", f"--host={host}", f"--domain={DOMAIN}")
    assert fetch_pages(lab, [host]) == {"one 6379"}

    ann.commit()
    result = ann.run("up", f"--domain={DOMAIN}", "--domain=nowhere.test", code=None)
    assert result.returncode in (Exit.UNAVAILABLE, Exit.SERVICE_FAILED)
    assert "nowhere.test" in (ann.folder / "stead.toml").read_text()
    assert fetch_pages(lab, [host]) == {"one 6379"}


@pytest.mark.timeout(2400)
def test_updates_failures_secrets_and_dependencies_of_one_project(ann: Laptop, lab: Lab) -> None:
    """Each step continues with the deployment that the previous step has left."""
    hosts = deploy_greeter(ann, 2)
    check_update_without_draining(ann, lab, hosts)
    check_failures_roll_back(ann, lab, hosts)
    check_variables_roll_out(ann, lab, hosts)
    check_secrets_do_not_leak(ann, lab, hosts)
    check_variables_change_while_down(ann, lab, hosts)
    check_redis_is_added_and_removed(ann, lab, hosts)
    check_invalid_scaling_is_reverted(ann, lab, hosts)
    check_old_releases_are_removed(ann, lab, hosts)


def assert_updated_at_once(lab: Lab, host: str) -> None:
    status = lab.run(host, "stead rollout status greeter.default --json").stdout
    assert re.search("2 at a time|hosts that can overlap skip their turns", status)


def check_update_without_draining(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    assert fetch_pages(lab, hosts) == {"one fine"}
    assert "rolling out" not in ann.stead("up"), "an unchanged project needs no rollout"
    assert ann.stead("logs").count("greeter one listens") == 2, "expected one start per host"
    assert ann.stead("logs", f"--host={hosts[0]}").count("greeter one listens") == 1

    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    assert all(
        ": draining: " not in lab.run(host, "journalctl -o cat -u stead").stdout for host in hosts
    ), "no host should be drained during the update"
    assert_updated_at_once(lab, hosts[0])
    assert fetch_pages(lab, hosts) == {"two fine"}
    assert "greeter two listens" in ann.stead("logs")


def check_failures_roll_back(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    """A release that crashes is rolled back, and the error includes its output."""
    ann.commit(
        "server.pl",
        "$| = 1;",
        '$| = 1; print "reading the settings\\n"; die "no such table: greetings\\n";',
    )
    output = ann.stead("up", code=Exit.SERVICE_FAILED)
    error = output[output.index("error: ") :]
    assert error.count("no such table: greetings") == error.count("exited with code") == 1
    assert "| reading the settings" in error
    assert "is still serving on 2 of 2 hosts" in error
    assert "has already been rolled back" in ann.stead("rollback", code=Exit.CONFLICT)
    # Standard output and standard error keep their order.
    assert re.search(r"reading the settings\n.*no such table", ann.stead("logs", "--failed"))
    assert fetch_pages(lab, hosts) == {"two fine"}
    ann.git("revert", "--no-edit", "HEAD")
    ann.commit("server.pl", '"two"', '"three"')
    ann.stead("up")
    ann.stead("rollback")
    assert fetch_pages(lab, hosts) == {"two fine"}


def check_variables_roll_out(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    """Changes of variables and secrets are rolled out like releases."""
    ann.stead("set", "MOOD=glad")
    assert_updated_at_once(lab, hosts[0])
    assert fetch_pages(lab, hosts) == {"two glad"}
    # This value crashes the application. It is a secret, so the error must not show it.
    assert "bad mood" not in ann.stead("set", "MOOD", stdin="bad mood\n", code=Exit.SERVICE_FAILED)
    assert fetch_pages(lab, hosts) == {"two glad"}, "the secret must be rolled back"
    ann.stead("set", "API_TOKEN", stdin=f"{SECRET}\n")
    assert (
        # The output is reversed so that the leak check below does not find it.
        ann.run("run", "sh", "-c", 'echo "$(id -un) $(ls) $API_TOKEN" | rev; exit 3', code=3).stdout
        == f"hab-greeter server.pl {SECRET}"[::-1] + "\n"
    )
    assert {"key": "API_TOKEN", "value": "***"} in ann.json("set")


def check_secrets_do_not_leak(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    """No secret or key may appear in the output, the checkout, the logs or a readable file."""
    ann.stead("backup")
    keys = lab.run(hosts[0], "tail -qn 1 /hab/cache/keys/*.sym.key").stdout.split()
    keys += lab.run(hosts[0], f"cat {locate_private_dir()}/backup.key").stdout.split()
    keys += lab.run(
        hosts[0], "sed -n 2p /hab/svc/web-server/data/certificates/*/privkey.pem"
    ).stdout.split()
    assert len(keys) == 3
    for secret in (SECRET, *keys):
        assert secret not in ann.all_output
        assert (
            subprocess.run(["grep", "-rqF", "-e", secret, ann.folder], check=False).returncode == 1
        )
    for host in hosts:
        search, patterns = "grep -rlsF -f -", "\n".join((SECRET, *keys))
        logs = lab.run(
            host,
            "journalctl -o cat; cat /hab/svc/*/logs/*.log /hab/sup/default/journal.jsonl; "
            "cat /proc/*/cmdline",
        ).stdout
        assert "COMMAND=" in logs, "the logs must include sudo's command lines"
        assert not [secret for secret in (SECRET, *keys) if secret in logs]
        directories = (
            "/hab/svc /hab/sup /hab/projects /hab/service-data /hab/cache /etc /tmp /var/backups "
            "/var/log /home"
        )
        assert lab.run(host, f"{search} {directories}", patterns).stdout, (
            "the search must work for root"
        )
        assert (
            lab.run(
                host,
                f"setpriv --reuid=deploy --regid=deploy --clear-groups {search} {directories}",
                patterns,
            ).stdout
            == ""
        )


def check_variables_change_while_down(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    assert "--yes" in ann.stead("down", code=Exit.CONFLICT)
    ann.stead("down", "--yes")
    assert "greeter is down" in ann.stead("status", code=Exit.NOT_FOUND)
    ann.stead("set", "MOOD=rested")
    ann.stead("up")
    assert fetch_pages(lab, hosts) == {"three rested"}


def check_redis_is_added_and_removed(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    ann.git("tag", before := "without-redis")
    # The first release that depends on Redis crashes, and is rolled back.
    binds = '[binds]\nredis = ["port"]\n\n[exports]'
    ann.commit("habitat/plan.toml", "[exports]", binds)
    ann.commit("habitat/default.toml", "[env]", '[redis]\npassword = ""\n\n[env]')
    ann.commit("habitat/config.schema.json", '"host":', '"redis": {"type": "object"}, "host":')
    address = (
        "{{#with bind.redis.first}}export REDIS={{sh sys.ip}}:{{sh cfg.port}}{{/with}} "
        "REDISPASS={{sh cfg.redis.password}}\n"
    )
    ann.commit("habitat/plan.toml", "exec perl", f"{address}exec perl")
    ann.commit("server.pl", '"three"', '"four"; die "no cache"')
    assert "is still serving on 2 of 2 hosts" in ann.stead("up", code=Exit.SERVICE_FAILED)
    assert (fetch_pages(lab, hosts), ann.json("status")["problems"]) == ({"three rested"}, [])
    # The fixed release can log in to Redis from the second host.
    ann.commit("server.pl", '; die "no cache"', "")
    ann.stead("up")
    ping = (
        '$s = IO::Socket::INET->new($ENV{REDIS}) or die; print $s "AUTH $ENV{REDISPASS}\\r\\n"; '
        "print scalar <$s>"
    )
    assert (
        ann.run(
            "run", f"--host={hosts[1]}", "perl", "-MIO::Socket::INET", "-e", ping
        ).stdout.strip()
        == "+OK"
    )
    assert "rolling out" not in ann.stead("up")
    assert fetch_pages(lab, hosts) == {"four rested"}

    # After the dependency is removed, a rollback to the release that needs it is refused.
    ann.git("checkout", before, "--", "habitat")
    ann.commit("server.pl", '"four"', '"five"')
    ann.stead("up", "--yes")  # The plan may stop Redis.
    assert "depends on different services" in ann.stead("rollback", code=Exit.CONFLICT)
    assert fetch_pages(lab, hosts) == {"five rested"}


def check_invalid_scaling_is_reverted(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    """An instance count for an unknown process fails, but does not block later deployments."""
    ann.commit("stead.toml", new="instances = { nonesuch = 2 }\n")
    ann.stead("up", code=Exit.INVALID_INPUT)
    ann.git("revert", "--no-edit", "HEAD")
    ann.commit("server.pl", '"five"', '"six"')
    ann.stead("up")
    assert fetch_pages(lab, hosts) == {"six rested"}


def check_old_releases_are_removed(ann: Laptop, lab: Lab, hosts: list[str]) -> None:
    """Of the versions "one" to "six" and the failed ones, only five releases are kept."""

    def count_files(pattern: str) -> int:
        return len(lab.run(hosts[0], f"ls -d {pattern}").stdout.split())

    assert count_files("/hab/pkgs/greeter/greeter/1.0.0/*") == 5
    assert count_files("/hab/projects/.packages/greeter-greeter-*") == 5
    assert count_files("/hab/cache/artifacts/*") == 0
    assert 0 < len(list((ann.home / "data/stead").rglob("greeter-greeter-*.hart"))) <= 6


def test_concurrent_deployments_queue_and_outdated_commit_is_refused(ann: Laptop, lab: Lab) -> None:
    (host,) = deploy_greeter(ann, 1)
    bob = ann.clone("bob")
    ann.commit("server.pl", '"one"', '"two"')
    anns_deployment = ann.start("up")
    read_until(anns_deployment, "published revision")
    # Simulate a suspended laptop whose connections stay open.
    os.killpg(anns_deployment.pid, signal.SIGSTOP)
    try:
        output = bob.stead("up", code=Exit.CONFLICT)
    finally:
        kill_command(anns_deployment)
    assert "waiting for `stead up` of greeter by ann" in output
    assert "deployed by ann, which your checkout" in output
    assert lab.get(host, DOMAIN) == "two fine"

    bob.git("pull", "--quiet")
    bob.commit("server.pl", '"two"', '"three"')
    # Build on the host, as a macOS user would.
    bob.commit("stead.toml", new=f'builder = "{host}"\ntraffic-check = "off"\n')
    assert "building on web1.test" in bob.stead("up")
    # The host has no bubblewrap and no route to Debian, so the laptop has sent the program.
    lab.run_checked(host, "find /home/deploy -name .bubblewrap | grep .")
    assert lab.get(host, DOMAIN) == "three fine"
    # Ann's checkout lacks the new setting, which `host add` would revert.
    assert re.search("traffic.check", ann.stead("host", "add", host, code=Exit.CONFLICT))
    assert [row["person"] for row in ann.json("deployer", "list")] == ["ann", "bob"]
    (key,) = ann.json("deployer", "remove", "bob")["removed"]
    assert key not in lab.run(host, "ls /hab/cache/keys").stdout

    # A staging environment on the same host must not affect production.
    ann.commit("server.pl", '"two"', '"of staging"')
    ann.stead(
        "up", "--env=staging", f"--host={host}", "--domain=staging.test", "--certificates=none"
    )
    assert ann.run("run", "--env=staging", "printenv", "MOOD").stdout == "fine\n"
    bob.stead("down", "--yes")
    bob.stead("up")
    assert lab.get(host, DOMAIN) == "three fine"
    assert "of staging" not in bob.stead("logs"), (
        "the staging release must never start in production"
    )

    bob.stead("set", "MOOD=glad")
    bob.stead("down", "--yes")
    bob.commit("server.pl", '"three"', '"four"')
    bob.stead("up")
    assert lab.get(host, DOMAIN) == "four glad"


def test_hosts_are_added_and_removed_from_laptop_that_did_not_build_release(
    ann: Laptop, lab: Lab
) -> None:
    (first,) = deploy_greeter(ann, 1)
    ann.stead("set", "MOOD", stdin="secretly glad\n")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    bob, (second, third) = ann.clone("bob"), lab.boot(2)
    assert "building" not in bob.stead("host", "add", second, third)
    assert fetch_pages(lab, [first, second, third]) == {"two secretly glad"}
    assert len(lab.run(third, "ls /hab/pkgs/greeter/greeter/1.0.0").stdout.split()) == 2, (
        "a new host needs the previous release for rollbacks"
    )

    # A host that is deleted from stead.toml keeps no enabled unit, cluster key or application.
    bob.commit("stead.toml", f'"{first}", ', "")
    assert "web1.test: drain and stop greeter" in bob.stead("up", code=Exit.CONFLICT)
    bob.stead("up", "--yes")
    assert (
        lab.run(
            first,
            "systemctl is-enabled stead; ls /hab/cache/keys/*.sym.key; "
            "grep -l server.p[l] /proc/*/cmdline",
        ).stdout
        == "disabled\n"
    )

    # An unreachable host blocks deployments until it is removed.
    lab.power_off(third)
    assert f"stead host remove {third}" in bob.stead("up", code=Exit.UNAVAILABLE)
    assert "unreachable" in bob.stead("status", code=Exit.PROBLEM_FOUND)
    until(
        "the host is marked as dead",
        lambda: "dead" in lab.run(second, "stead ring members").stdout,
        interval_s=2,
    )
    bob.stead("host", "remove", third, "--yes", "--forget")
    bob.commit("server.pl", '"two"', '"three"')
    assert "web3" not in bob.stead("up")
    bob.stead("host", "add", first)
    assert fetch_pages(lab, [first, second]) == {"three secretly glad"}
