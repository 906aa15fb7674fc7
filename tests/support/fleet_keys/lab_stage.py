"""A fleet of real hosts on which several rows run one after another."""

from __future__ import annotations

import time

from hart.toml import dumps
from tests.support.lab.small_fleet import format_hosts

PLAN = """\
[package]
name = "web"
version = "1.0.0"
[[source]]
folder = "src"
[steps]
install = "cp server.pl word $out"
[service]
user = "webber"
run = "exec perl {{pkg.path}}/server.pl {{sh cfg.port}} {{pkg.path}}/word"
[exports]
port = "port"
exposes = ["port"]
"""
SERVER = r"""
use IO::Socket::INET;
$SIG{PIPE} = "IGNORE";
my $word = `cat $ARGV[1]`;
my $server = IO::Socket::INET->new(LocalPort => $ARGV[0], Listen => 128, ReuseAddr => 1) or die;
while (my $client = $server->accept) {
    while (my $line = <$client>) { last if $line eq "\r\n" }
    print $client "HTTP/1.0 200 OK\r\n\r\n$word";
}
"""
FILE = """
[fleet]
name = "shop"
backup-at = "never"
[service.web]
plan = "./one"
roles = ["web"]
publish = []
update.min_healthy_time = "1s"
[hosts]
"""
SETTLE_S = 5


class LabStage:
    """Hosts that run a web server. The plans `./one` and `./two` respond with their names."""

    def __init__(self, lab, laptop, host_count):
        self.lab, self.laptop, self.hosts = lab, laptop, lab.boot(host_count)
        self.host, self.file = self.hosts[0], FILE + format_hosts(*self.hosts)
        self.directory = laptop.enter_lab_network().folder = laptop.home / "shop"
        self.before_apply = []  # The callbacks of the present row.
        self.is_reloaded = False
        for name in ("one", "two"):
            (self.directory / name / "src").mkdir(parents=True)
            files = {"plan.toml": PLAN, "src/server.pl": SERVER, "src/word": name}
            for path, text in (files | {"default.toml": "port = 8080\n"}).items():
                (self.directory / name / path).write_text(text)

    def apply(self, document):
        for callback in self.before_apply:
            callback()
        text = dumps(document).replace("{ca}", self.lab.authority.directory)
        (self.directory / "fleet.toml").write_text(text)
        return self.laptop.run("apply", "--yes", "--wait=120", code=None)

    def check(self):
        return self.laptop.run("fleet", "status", "--check", code=None)

    def read_revision(self):
        return max(item["revision"] for item in self.laptop.json("fleet", "status")["history"])

    def settle(self):
        time.sleep(SETTLE_S)

    def repair(self):
        if self.is_reloaded:
            self.run("/hab/bin/stead svc unload web")  # The host loads it as the file declares it.
            self.laptop.run("apply", "--yes")
        self.is_reloaded = False

    def run(self, script):
        return self.lab.run(self.host, script).stdout.strip()

    def read_process_file(self, name):
        """Return a file in /proc of the service's process."""
        return self.run(f"cat /proc/$(cat /hab/svc/web/PID)/{name}")


def reload(*options):
    """Return the manual change that loads `web` with other options on the first host."""

    def undo(stage):
        stead = "/hab/bin/stead svc"
        package = stage.read_process_file("cmdline").partition("/pkgs/")[2].partition("/server")[0]
        stage.lab.run_checked(stage.host, f"{stead} load {package} --force {' '.join(options)}")
        stage.is_reloaded = True

    return undo
