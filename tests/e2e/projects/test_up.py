"""`stead up` and the other commands of a project, on fresh hosts that have only a login."""

from __future__ import annotations

import os
import signal
import subprocess
import time

import pytest

from tests.support.lab.deployments import DOMAIN, QUICK, SECRET, cut, deployed, pages, read_until
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_the_next_command_completes_one_that_was_cut_at_any_step(ann: Laptop, hosts: Lab) -> None:
    """Each run is cut a moment after the first message that no run has printed before."""
    both, seen = hosts.boot(2), set[str]()
    hosts.point(DOMAIN, *both)
    ann.create("greeter", QUICK)
    while True:
        process, lines = ann.start("up", *naming(both), f"--domain={DOMAIN}"), []
        assert process.stdout is not None
        for line in process.stdout:
            lines.append(line)
            step = "".join(filter(str.isalpha, line.replace("web1", "").replace("web2", "")))
            if step not in seen and not line.startswith((" ", "https://", "error")):
                seen.add(step)
                time.sleep(0.1 * (len(seen) % 4))
                break
        else:
            process.communicate()
            assert process.returncode == 0, "".join(lines)
            break
        print(f"cut after: {lines[-1]}", end="", flush=True)
        cut(process)
    assert len(seen) >= 8
    assert pages(hosts, both) == {"one fine"}
    assert ann.json("status")["problems"] == []
    for host in both:
        left = hosts.run(
            host,
            "ls /hab/cache/keys/*.sym.key | wc -l; systemctl is-enabled stead; "
            "find /hab/projects -name '.incoming*'",
        )
        assert left.stdout.split() == ["1", "enabled"]


def test_changes_failures_and_secrets(ann: Laptop, hosts: Lab) -> None:
    both = deployed(ann, 2)
    assert pages(hosts, both) == {"one fine"}
    assert "rolling out" not in ann.stead("up"), "nothing has changed"
    assert ann.stead("logs").count("greeter one listens") == 2, "each host has started it once"

    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    assert all(
        ": draining: " not in hosts.run(host, "journalctl -o cat -u stead").stdout for host in both
    ), "none has stopped serving"
    assert "2 at a time" in hosts.run(both[0], "stead deploy status greeter.default --json").stdout
    assert pages(hosts, both) == {"two fine"}
    assert "greeter two listens" in ann.stead("logs")

    ann.commit(
        "server.pl",
        "$| = 1;",
        '$| = 1; print "reading the settings\\n"; die "no such table: greetings\\n";',
    )
    said = ann.stead("up", code=11)
    error = said[said.index("error: ") :]
    assert said.count("no such table: greetings") == said.count("exited with code") == 1
    assert "| reading the settings" in error
    assert "is still serving on 2 of 2 hosts" in error
    assert "has already been rolled back" in ann.stead("rollback", code=6)
    logged = ann.stead("logs", f"--host={both[0]}")
    assert logged.find("reading the settings") <= logged.find("no such table")
    assert pages(hosts, both) == {"two fine"}
    ann.git("revert", "--no-edit", "HEAD")
    ann.commit("server.pl", '"two"', '"three"')
    ann.stead("up")
    ann.stead("rollback")
    assert pages(hosts, both) == {"two fine"}

    ann.stead("set", "MOOD=glad")
    assert "2 at a time" in hosts.run(both[0], "stead deploy status greeter.default --json").stdout
    assert pages(hosts, both) == {"two glad"}
    assert "bad mood" not in ann.stead("set", "MOOD", given="bad mood\n", code=11)
    assert pages(hosts, both) == {"two glad"}, "also a secret is rolled back"
    ann.stead("set", "API_TOKEN", given=f"{SECRET}\n")
    assert (
        ann.run("run", "sh", "-c", 'echo "$(id -un) $(ls) $API_TOKEN" | rev; exit 3', code=3).stdout
        == f"hab-greeter server.pl {SECRET}"[::-1] + "\n"
    )
    assert {"key": "API_TOKEN", "value": "***"} in ann.json("set")
    ann.stead("backup")
    keys = hosts.run(
        both[0], "tail -qn 1 /hab/cache/keys/*.sym.key; echo; cat /hab/projects/greeter/backup.key"
    ).stdout.split()
    keys += hosts.run(
        both[0], "sed -n 2p /hab/svc/web-server/data/certificates/*/privkey.pem"
    ).stdout.split()
    assert len(keys) == 3
    for secret in (SECRET, *keys):
        assert secret not in ann.said
        assert (
            subprocess.run(["grep", "-rqF", "-e", secret, ann.folder], check=False).returncode == 1
        )
    for host in both:
        search, wanted = "grep -rlsF -f -", "\n".join((SECRET, *keys))
        logs = hosts.run(
            host,
            "journalctl -o cat; cat /hab/svc/*/logs/*.log /hab/sup/default/journal.jsonl; "
            "cat /proc/*/cmdline",
        ).stdout
        assert "COMMAND=" in logs, "sudo has written its commands there"
        assert not [secret for secret in (SECRET, *keys) if secret in logs]
        places = "/hab/svc /hab/sup /hab/projects /hab/cache /etc /tmp /var/backups /var/log /home"
        assert hosts.run(host, f"{search} {places}", wanted).stdout, "root finds them"
        assert (
            hosts.run(
                host,
                f"setpriv --reuid=deploy --regid=deploy --clear-groups {search} {places}",
                wanted,
            ).stdout
            == ""
        )

    assert "--yes" in ann.stead("down", code=6)
    ann.stead("down", "--yes")
    assert "greeter: is down" in ann.stead("status", code=5)
    ann.stead("set", "MOOD=rested")
    ann.stead("up")
    assert pages(hosts, both) == {"three rested"}


def test_people_queue_and_an_older_commit_is_refused(ann: Laptop, hosts: Lab) -> None:
    (host,) = deployed(ann, 1)
    bob = ann.clone("bob")
    ann.commit("server.pl", '"one"', '"two"')
    first = ann.start("up")
    read_until(first, "updating")
    os.killpg(first.pid, signal.SIGSTOP)  # the laptop is closed, and its connections stay open
    try:
        said = bob.stead("up", code=6)
    finally:
        cut(first)
    assert "waiting for `stead up` of greeter by ann" in said
    assert "deployed by ann, which your checkout" in said
    assert hosts.get(host, DOMAIN) == "two fine"

    bob.git("pull", "--quiet")
    bob.commit("server.pl", '"two"', '"three"')
    bob.commit("stead.toml", new=f'builder = "{host}"\nmemory = "200MiB"\n')  # as from a Mac
    assert "building on web1.test" in bob.stead("up")
    assert hosts.get(host, DOMAIN) == "three fine"
    assert [row["person"] for row in ann.json("deployer", "list")] == ["ann", "bob"]
    (key,) = ann.json("deployer", "remove", "bob")["removed"]
    assert key not in hosts.run(host, "ls /hab/cache/keys").stdout

    ann.commit("server.pl", '"two"', '"of staging"')
    ann.stead(
        "up", "--env=staging", f"--host={host}", "--domain=staging.test", "--certificates=none"
    )
    assert ann.run("run", "--env=staging", "printenv", "MOOD").stdout == "fine\n"
    bob.stead("down", "--yes")
    bob.stead("up")
    assert hosts.get(host, DOMAIN) == "three fine"
    assert "of staging" not in bob.stead("logs"), (
        "its release has never started with the data of production"
    )

    bob.stead("set", "MOOD=glad")
    bob.stead("down", "--yes")
    bob.commit("server.pl", '"three"', '"four"')
    bob.stead("up")
    assert hosts.get(host, DOMAIN) == "four glad"


def test_a_release_gains_and_loses_a_needed_service_and_a_bad_size_is_taken_back(
    ann: Laptop, hosts: Lab
) -> None:
    both = deployed(ann, 2)
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    ann.git("tag", before := "without-redis")
    binds = '[binds]\nredis = ["port"]\n\n[exports]'
    ann.commit("habitat/plan.toml", "[exports]", binds)
    ann.commit("habitat/default.toml", "[env]", '[redis]\npassword = ""\n\n[env]')
    ann.commit("habitat/config.schema.json", '"host":', '"redis": {"type": "object"}, "host":')
    address = (
        "{{#with bind.redis.first}}export REDIS={{sh sys.ip}}:{{sh cfg.port}}{{/with}} "
        "REDISPASS={{sh cfg.redis.password}}\n"
    )
    ann.commit("habitat/plan.toml", "exec perl", f"{address}exec perl")
    ann.commit("server.pl", '"two"', '"three"; die "no cache"')
    assert "is still serving on 2 of 2 hosts" in ann.stead("up", code=11)
    assert (pages(hosts, both), ann.json("status")["problems"]) == ({"two fine"}, [])
    ann.commit("server.pl", '; die "no cache"', "")
    ann.stead("up")
    ping = (
        '$s = IO::Socket::INET->new($ENV{REDIS}) or die; print $s "AUTH $ENV{REDISPASS}\\r\\n"; '
        "print scalar <$s>"
    )
    assert (
        ann.run("run", f"--host={both[1]}", "perl", "-MIO::Socket::INET", "-e", ping).stdout.strip()
        == "+OK"
    )
    assert "rolling out" not in ann.stead("up")
    assert pages(hosts, both) == {"three fine"}

    ann.git("checkout", before, "--", "habitat")
    ann.commit("server.pl", '"three"', '"four"')
    ann.stead("up")
    assert "depends on different services" in ann.stead("rollback", code=6)
    assert pages(hosts, both) == {"four fine"}

    ann.commit("stead.toml", new="instances = { nonesuch = 2 }\n")
    ann.stead("up", code=3)
    ann.git("revert", "--no-edit", "HEAD")
    ann.commit("server.pl", '"four"', '"five"')
    ann.stead("up")
    assert pages(hosts, both) == {"five fine"}


def test_hosts_come_and_go_without_the_laptop_that_has_built(ann: Laptop, hosts: Lab) -> None:
    (first,) = deployed(ann, 1)
    ann.stead("set", "MOOD", given="secretly glad\n")
    ann.commit("server.pl", '"one"', '"two"')
    ann.stead("up")
    bob, (second, third) = ann.clone("bob"), hosts.boot(2)
    assert "building" not in bob.stead("host", "add", second, third)
    assert pages(hosts, [first, second, third]) == {"two secretly glad"}
    assert len(hosts.run(third, "ls /hab/pkgs/greeter/greeter/1.0.0").stdout.split()) == 2, (
        "it can go back"
    )

    bob.commit("stead.toml", f'"{first}", ', "")
    assert "web1.test: drain and stop greeter" in bob.stead("up", code=6)
    bob.stead("up", "--yes")
    assert (
        hosts.run(
            first,
            "systemctl is-enabled stead; ls /hab/cache/keys/*.sym.key; "
            "grep -l server.p[l] /proc/*/cmdline",
        ).stdout
        == "disabled\n"
    )

    hosts.lose(third)
    assert f"stead host remove {third}" in bob.stead("up", code=7)
    assert "unreachable" in bob.stead("status", code=12)
    until("the ring knows it", lambda: "dead" in hosts.run(second, "stead ring members").stdout)
    bob.stead("host", "remove", third, "--yes", "--forget")
    bob.commit("server.pl", '"two"', '"three"')
    assert "web3" not in bob.stead("up")
    bob.stead("host", "add", first)
    assert pages(hosts, [first, second]) == {"three secretly glad"}


def test_old_releases_are_removed(ann: Laptop, hosts: Lab) -> None:
    (host,) = hosts.boot(1)
    ann.create("greeter", QUICK + 'backup-at = "never"\n')
    for _ in range(8):
        ann.commit("server.pl", new="# another one\n")
        assert "greeter 1.0.0 is running on 1 host (commit " in ann.stead("up", f"--host={host}")
    counts = (
        "ls /hab/pkgs/greeter/greeter/1.0.0 | wc -l; ls /hab/projects/.packages | wc -l; "
        "ls /hab/cache/artifacts | wc -l"
    )
    assert hosts.run(host, counts).stdout.split() == ["5", "5", "0"]
    assert len(list((ann.home / "data/stead").rglob("*.hart"))) <= 6
