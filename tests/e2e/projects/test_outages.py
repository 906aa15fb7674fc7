"""Each outage raises one alert, and following the alert's remedy recovers the project."""

import copy
import re
import subprocess
import time

import pytest

from tests.support import debian
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.lab import PACKAGES, lab
from tests.support.lab.laptop import naming
from tests.support.lab.status import break_server, load
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]
REDIS_IS_DOWN = "!IO::Socket::INET->new(PeerAddr => $ENV{REDIS}, Timeout => 0.3)"
DATA = "/hab/svc/greeter/data"
DISK_IS_FULL = f'system("echo order > {DATA}/order")'
# The time in which the alert about a consequence would follow that about its cause.
CONSEQUENCE_S = 60


@pytest.fixture
def hosts(system, tmp_path):
    (tmp_path / "lab").mkdir()
    with lab(tmp_path / "lab", debian.minimal_system(*PACKAGES, "ufw")) as made:
        yield made


class Shop:
    """A project on two hosts, whose /cart needs the disk and Redis, and its alerts."""

    def __init__(self, ann, settings):
        self.ann, self.lab = ann, ann.lab
        self.hosts = self.lab.boot(2)
        self.lab.point(DOMAIN, *self.hosts)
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
        ann.stead("up", *naming(self.hosts), f"--domain={DOMAIN}")
        ann.commit()
        webhook, self.messages = self.lab.webhook()
        ann.stead("notify", given=webhook)
        self.visitor = copy.copy(ann)
        self.visitor.env = dict(ann.env)
        self.visitor.reach_the_lab()
        self.await_recovery(self.hosts)

    @property
    def alerts(self):
        return [
            item for item in self.messages if "since" in item["data"] and "next" in item["data"]
        ]

    def await_alert(self, kind):
        """Return the details of the only alert, whose cause and command `status` must share."""
        until(f"an alert about the {kind}", lambda: self.alerts, within_s=180)
        print(self.alerts[0]["text"])
        time.sleep(CONSEQUENCE_S)
        self.status = self.visitor.json("status", code=12)
        (cause,) = (check for check in self.status["checks"] if check["result"] == "failed")
        (alert,) = self.alerts
        assert (cause["kind"], cause["command"]) == (kind, alert["data"].get("command", ""))
        return alert["data"]

    def follow(self, command):
        if command.startswith("stead "):
            return self.ann.stead(*command.split()[1:])
        return subprocess.check_output(["sh", "-c", command], env=self.ann.env, text=True)

    def await_recovery(self, hosts, remaining=()):
        for host in hosts:
            until(
                "the cart", lambda h=host: "one" in self.lab.get(h, DOMAIN, "/cart"), within_s=120
            )
        if self.alerts:
            until(
                "the alert is resolved",
                lambda: any(item["type"] == "resolved" for item in self.messages),
                within_s=240,
            )
        checks = self.visitor.json("status", code=12 if remaining else 0)["checks"]
        assert tuple(check["kind"] for check in checks if check["result"] == "failed") == remaining
        assert len(self.alerts) <= 1
        self.messages.clear()


def test_a_bad_release_a_lost_database_host_and_its_return(ann, hosts):
    (storage,) = hosts.boot(1)
    shop = Shop(ann, f'backup-to = "{storage}:/home/deploy/backups"\n')
    first, second = shop.hosts

    ann.commit("server.pl", '"one"', '"bad"')
    ann.stead("up")  # Without visitors, the rollout cannot notice the fault.
    with load(hosts, [second], 1):
        shop.follow(shop.await_alert("release")["command"])
        shop.await_recovery(shop.hosts)
    ann.git("revert", "--no-edit", "HEAD")

    ann.stead("backup")
    ann.stead("status")
    with load(hosts, [second], 1):
        hosts.lose(first)
        command = shop.await_alert("data host")["command"]
        assert storage in shop.status["backup"]
        shop.follow(f"{command} --yes")
        shop.await_recovery([second], ("former host",))

    hosts.switch_on(first)
    shop.follow(f"{shop.await_alert('returned host')['command']} --yes")
    shop.await_recovery([second])
    assert hosts.run(first, "systemctl is-active stead").stdout == "inactive\n"


def test_a_closed_port_and_a_broken_tunnel(ann, hosts):
    shop = Shop(ann, 'backup-at = "never"\n')
    _, second = shop.hosts

    rules = ("22/tcp", "80/tcp", "9638", "9639/udp", "in on stead0")
    hosts.feed(second, "".join(f"ufw allow {rule}; " for rule in rules) + "ufw --force enable", b"")
    shop.follow(shop.await_alert("port")["command"])
    shop.await_recovery(shop.hosts)

    with load(hosts, [second], 1):
        block = "iptables -I INPUT -p udp --dport 9639 -j DROP"
        hosts.feed(second, block, b"")
        port = re.search(r"UDP port (\d+)", shop.await_alert("tunnel")["next"])[1]
        hosts.feed(second, f"iptables -I INPUT -p udp --dport {port} -j ACCEPT", b"")
        shop.await_recovery(shop.hosts)


def test_a_full_disk(ann, hosts):
    shop = Shop(ann, 'backup-at = "never"\n')
    _, second = shop.hosts
    mount = f"mount -t tmpfs -o size=128m,$(stat -c uid=%u,gid=%g {DATA}) tmpfs {DATA}"
    hosts.feed(second, mount, b"")
    ann.stead("set", "MOOD=busy")
    shop.await_recovery(shop.hosts)
    hosts.run(second, f"cat /dev/zero > {DATA}/filler")
    with load(hosts, [second], 1):
        paths = shop.follow(shop.await_alert("disk")["command"]).split()
        (filler,) = (path for path in paths if path.startswith(f"{DATA}/"))
        hosts.feed(second, f"rm {filler}", b"")
        shop.await_recovery(shop.hosts)
