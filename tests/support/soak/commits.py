"""The commits of the soak test: editions of examples/three-tier that a client can tell apart."""

import tomllib
from dataclasses import dataclass
from enum import StrEnum

from tests.support.plans.three_tier import EXAMPLE

API_HEADER, PROXY_HEADER = "X-Api-Edition", "X-Proxy-Edition"


class Defect(StrEnum):
    NONE = "no defect"
    CRASH = "the API crashes"
    NOT_READY = "the API cannot use the database"
    BAD_DIRECTIVE = "nginx rejects its configuration"


# The text of the API's program that each defect replaces, and its replacement.
PROGRAM_DEFECTS = {
    Defect.CRASH: ("def serve() -> None:\n", "def serve() -> None:\n    sys.exit(1)\n"),
    Defect.NOT_READY: ("autocommit=True", "autocommit=True, sslmode='typo'"),
}


@dataclass(frozen=True)
class Edition:
    """The versions of the API's code and of the configuration of nginx in one commit."""

    api: int = 0
    proxy: int = 0
    defect: Defect = Defect.NONE

    @property
    def is_good(self):
        return self.defect is Defect.NONE


def render_program(edition):
    program = (EXAMPLE / "api/app/orders.py").read_text()
    end = "        self.end_headers()\n"
    edits = [(end, f'        self.send_header("{API_HEADER}", "{edition.api}")\n{end}')]
    if edition.defect in PROGRAM_DEFECTS:
        edits.append(PROGRAM_DEFECTS[edition.defect])
    for old, new in edits:
        assert old in program
        program = program.replace(old, new)
    return program


def build_fleet_file(edition, hosts, bucket):
    file = tomllib.loads((EXAMPLE / "fleet.toml").read_text())
    del file["environments"]
    del file["secret"]["shop_password"]["generate"]  # The test reads the database with it.
    file["fleet"]["backup-to"] = bucket
    file["hosts"] = {host: ["web", "db"] for host in hosts}
    directives = [f"add_header {PROXY_HEADER} {edition.proxy}"]
    if edition.defect is Defect.BAD_DIRECTIVE:
        directives.append("typo on")
    file["config"]["nginx.default"] |= {"workers": 1, "directives": directives}
    return file
