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
