"""A repository with a fleet file and one small plan, which builds without the network."""

from __future__ import annotations

from tests.support.lab.laptop import Laptop

PLAN = """\
[package]
name = "web"
version = "1.0.0"
[[source]]
folder = "src"
[steps]
install = "cp word $out/word"
[service]
user = "webber"
run = "cat {{pkg.path}}/word; echo {{sh cfg.color}}; exec sleep 9999"
"""
FILE = """\
[fleet]
name = "shop"

[hosts]
{hosts}
[service.web]
plan = "./web"
roles = ["web"]
update.min_healthy_time = "1s"

[config."web.default"]
color = "red"
"""
SITE_DOMAIN = "site.test"
SITE_PLAN = """\
[package]
name = "site"
version = "1.0.0"
[[source]]
folder = "src"
[steps]
install = "cp server.pl $out/server.pl"
[service]
run = "perl {{pkg.path}}/server.pl {{cfg.port}}"
[exports]
port = "port"
exposes = ["port"]
"""
SITE_SERVER = r"""use IO::Socket::INET;
my $server = IO::Socket::INET->new(LocalPort => $ARGV[0], Listen => 16, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
    while (my $line = <$client>) { last if $line eq "\r\n" }
    print $client "HTTP/1.0 200 OK\r\n\r\nsite";
}
"""
SITE_TABLE = f"""
[service.site]
plan = "./site"
roles = ["web"]
domains = ["{SITE_DOMAIN}"]
"""


def format_hosts(*hosts: str) -> str:
    return "".join(f'"{host}" = ["web"]\n' for host in hosts)


def create_repository(laptop: Laptop, *hosts: str) -> None:
    laptop.enter_lab_network().folder = laptop.home / "shop"
    files = {
        "fleet.toml": FILE.format(hosts=format_hosts(*hosts)),
        "web/plan.toml": PLAN,
        "web/default.toml": 'color = "none"\n',
        "web/src/word": "first\n",
    }
    for name, text in files.items():
        (laptop.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (laptop.folder / name).write_text(text)
    laptop.git("init", "--quiet")
    laptop.commit()


def add_site(laptop: Laptop, *hosts: str) -> None:
    """Commit a second service, which all hosts serve over HTTPS."""
    directory = laptop.folder / "site"
    (directory / "src").mkdir(parents=True)
    (directory / "plan.toml").write_text(SITE_PLAN)
    (directory / "default.toml").write_text("port = 8080\n")
    (directory / "src/server.pl").write_text(SITE_SERVER)
    with (laptop.folder / "fleet.toml").open("a") as file:
        file.write(SITE_TABLE)
    laptop.lab.point_dns(SITE_DOMAIN, *hosts)
    laptop.commit("fleet.toml", "[fleet]\n", '[fleet]\ncertificates = "internal"\n')
