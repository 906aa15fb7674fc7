"""End-to-end tests of alerts.

Each outage must raise exactly one alert, and the remedy that the alert suggests must fix it.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import copy
import re
import subprocess
import time

import pytest

from tests.support import debian
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.lab import BACKUP_KEY, PACKAGES, create_lab
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.status import await_first_problem, break_server, generate_load
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]
REDIS_IS_DOWN = "!IO::Socket::INET->new(PeerAddr => $ENV{REDIS}, Timeout => 0.3)"
DATA = "/hab/svc/greeter/data"
DISK_IS_FULL = f'system("echo order > {DATA}/order")'
# How long to wait for unwanted follow-up alerts about symptoms of the same outage.
FOLLOW_UP_WAIT_S = 60


@pytest.fixture
def lab(system, tmp_path):
    (tmp_path / "lab").mkdir()
    with create_lab(tmp_path / "lab", debian.minimal_system(*PACKAGES, "ufw")) as new_lab:
        yield new_lab


class MonitoredProject:
    """A project on two hosts that sends alerts to a webhook.

    Its page /cart fails if the disk is full or Redis is unreachable.
    """

    def __init__(self, ann, settings):
        self.ann, self.lab = ann, ann.lab
        self.hosts = self.lab.boot(2)
        self.lab.point_dns(DOMAIN, *self.hosts)
        ann.create("greeter", f'healthy-for = "3s"\n{settings}')
        ann.commit("habitat/default.toml", "[env]", '[redis]\npassword = ""\n[env]')
        ann.commit("habitat/config.schema.json", '"host":', '"redis": {"type": "object"}, "host":')
        ann.commit("habitat/plan.toml", "[exports]", '[binds]\nredis = ["port"]\n[exports]')
        address = (
            "{{#if (eq bind.redis.first.sys.ip sys.ip)}}127.0.0.1"
            "{{else}}{{sh bind.redis.first.sys.ip}}{{/if}}:{{sh bind.redis.first.cfg.port}}"
        )
        variables = f"export REDIS={address} PASSWORD={{{{sh cfg.redis.password}}}}"
        ann.commit("habitat/plan.toml", "exec perl", f"{variables}\nexec perl")
        faults = f'$word eq "bad" || {REDIS_IS_DOWN} || $ENV{{MOOD}} eq "busy" && {DISK_IS_FULL}'
        break_server(ann, f"$request =~ /cart/ && ({faults})")
        ann.stead("up", *format_host_options(self.hosts), f"--domain={DOMAIN}")
        ann.commit()
        webhook, self.messages = self.lab.start_webhook()
        ann.stead("notify", stdin=webhook)
        self.visitor = copy.copy(ann)
        self.visitor.env = dict(ann.env)
        self.visitor.enter_lab_network()
        self.await_recovery(self.hosts)

    @property
    def alerts(self):
        """Return the messages that open an incident."""
        return [
            item for item in self.messages if "since" in item["data"] and "next" in item["data"]
        ]

    def await_alert(self, kind, *, follow_up_wait_s=0):
        """Wait for exactly one alert, assert that `stead status` agrees, and return its data."""
        until(f"an alert about the {kind}", lambda: self.alerts, within_s=180)
        print(self.alerts[0]["text"])
        time.sleep(follow_up_wait_s)
        expected = [(kind, self.alerts[0]["data"].get("command", ""))]

        def status_agrees():
            self.status = self.visitor.json("status", code=Exit.PROBLEM_FOUND)
            failed = (check for check in self.status["checks"] if check["result"] == "failed")
            return [(check["kind"], check["command"]) for check in failed] == expected

        until("the status names the same cause and remedy", status_agrees, interval_s=10)
        assert len(self.alerts) == 1, [alert["text"] for alert in self.alerts]
        return self.alerts[0]["data"]

    def run_remedy(self, command):
        """Run the command that an alert suggests."""
        if command.startswith("stead "):
            return self.ann.stead(*command.split()[1:])
        return subprocess.check_output(["sh", "-c", command], env=self.ann.env, text=True)

    def await_recovery(self, hosts, remaining=()):
        """Wait until the site works, and assert that only the `remaining` checks still fail."""
        for host in hosts:
            until(
                "/cart responds",
                lambda h=host: "one" in self.lab.get(h, DOMAIN, "/cart"),
                within_s=120,
                interval_s=1,
            )
        if self.alerts:
            until(
                "the alert is resolved",
                lambda: any(item["type"] == "resolved" for item in self.messages),
                within_s=240,
            )
        checks = self.visitor.json("status", code=Exit.PROBLEM_FOUND if remaining else 0)["checks"]
        assert tuple(check["kind"] for check in checks if check["result"] == "failed") == remaining
        assert len(self.alerts) <= 1
        self.messages.clear()


def test_alerts_for_bad_release_and_for_lost_and_returning_database_host(ann, lab):
    """Each `generate_load` block sends one request per second to the second host."""
    (storage,) = lab.boot(1)
    ann.env |= BACKUP_KEY
    project = MonitoredProject(ann, f'backup-to = "{storage}:/home/deploy/backups"\n')
    first, second = project.hosts

    ann.commit("server.pl", '"one"', '"bad"')
    ann.stead("up")  # Without visitors, the rollout cannot notice the fault.
    with generate_load(lab, [second], 1):
        project.run_remedy(project.await_alert("release")["command"])
        project.await_recovery(project.hosts)
    ann.git("revert", "--no-edit", "HEAD")

    ann.stead("backup")
    ann.stead("status")
    with generate_load(lab, [second], 1):
        # The database host is lost. The remedy restores its data on the second host.
        lab.power_off(first)
        assert f"the host with the data, {first}, is missing" in await_first_problem(ann)
        command = project.await_alert("data host", follow_up_wait_s=FOLLOW_UP_WAIT_S)["command"]
        assert "symptom: greeter-redis is down" in ann.stead("status", code=Exit.PROBLEM_FOUND)
        assert storage in project.status["backup"]
        project.run_remedy(f"{command} --yes")
        project.await_recovery([second])

    # The expelled host returns with outdated data. The status's remedy stops the project on it.
    lab.power_on(first)
    lab.run(first, "stead sup status --wait 90")
    check = ann.json("status", code=Exit.PROBLEM_FOUND)["checks"][0]
    assert check["kind"] == "returned host"
    ann.stead(*check["command"].split()[1:], "--yes")
    assert ann.json("status")["problems"] == []
    assert lab.run(first, "grep -l server.p[l] /proc/*/cmdline").stdout == ""


def test_alerts_for_closed_port_broken_tunnel_and_full_disk(ann, lab):
    project = MonitoredProject(ann, 'backup-at = "never"\n')
    _, second = project.hosts
    check_closed_port(project, lab, second)
    check_broken_tunnel(project, lab, second)
    check_full_disk(project, lab, second)


def check_closed_port(project, lab, host):
    # The firewall allows everything that Stead needs except HTTPS.
    rules = ("22/tcp", "80/tcp", "9638", "9639/udp", "in on stead0")
    lab.run_checked(host, "".join(f"ufw allow {rule}; " for rule in rules) + "ufw --force enable")
    project.run_remedy(project.await_alert("port")["command"])
    project.await_recovery(project.hosts)


def check_broken_tunnel(project, lab, host):
    with generate_load(lab, [host], 1):
        # Block the WireGuard tunnel, and then open the port that the alert names.
        block = "iptables -I INPUT -p udp --dport 9639 -j DROP"
        lab.run_checked(host, block)
        port = re.search(r"UDP port (\d+)", project.await_alert("tunnel")["next"])[1]
        lab.run_checked(host, f"iptables -I INPUT -p udp --dport {port} -j ACCEPT")
        project.await_recovery(project.hosts)


def check_full_disk(project, lab, host):
    mount = f"mount -t tmpfs -o size=128m,$(stat -c uid=%u,gid=%g {DATA}) tmpfs {DATA}"
    lab.run_checked(host, mount)
    project.ann.stead("set", "MOOD=busy")
    project.await_recovery(project.hosts)
    lab.run(host, f"cat /dev/zero > {DATA}/filler")
    assert re.search("disk (is )?full on web2", await_first_problem(project.ann))
    with generate_load(lab, [host], 1):
        # The suggested command must reveal the file that fills the disk.
        paths = project.run_remedy(project.await_alert("disk")["command"]).split()
        (filler,) = (path for path in paths if path.startswith(f"{DATA}/"))
        lab.run_checked(host, f"rm {filler}")
        project.await_recovery(project.hosts)
