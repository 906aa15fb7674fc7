"""The operator of a simulated fleet, who makes numbered changes to the group `web.default`.

Every value that a change sets is its number, so a larger value is a newer one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from enum import StrEnum
from itertools import count
from typing import Final

from hart.ident import Ident
from steadlib.errors import SteadError
from supervisor.base import clock
from tests.support.sim.fleet.aws import SECRET_RULES
from tests.support.sim.fleet.fleet import Fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.service import (
    CRASHES,
    LIBRARY,
    PEERS,
    WRONG_PASSWORD,
    Process,
    extend_config,
)

GROUP: Final = "web.default"
FILE_NAME: Final = "number"


class Kind(StrEnum):
    RELEASE = "release"
    CONFIGURATION = "configuration"
    SECRET = "secret"
    FILE = "file"


@dataclass(frozen=True, slots=True)
class Change:
    """An accepted change. `at` is the time of the command, formatted as Stead reports times."""

    kind: Kind
    number: int
    at: str
    is_bad: bool = False
    may_fail: bool = True  # A fault during a good change can make Stead roll it back.


def read_numbers(process: Process) -> dict[Kind, int]:
    """Return the numbers of the changes with which a process started. A default value is 0."""
    values = {
        Kind.RELEASE: Ident.parse_full(process.config["release"]).version,
        Kind.CONFIGURATION: process.config["word"],
        Kind.SECRET: process.config["password"],
        Kind.FILE: process.files.get(FILE_NAME, b"").decode(),
    }
    return {kind: parse_number(str(value)) for kind, value in values.items()}


def parse_number(value: str) -> int:
    digits = value.removeprefix("value-")
    return int(digits) if digits.isdecimal() else 0


class FleetOperator:
    """The source of all changes. `latest` holds the last accepted change of each kind."""

    def __init__(
        self, fleet: Fleet, *, lists_peers: bool = False, has_mutual_bind: bool = False
    ) -> None:
        self.latest: dict[Kind, Change] = {}
        self._fleet = fleet
        self._numbers = count(1)
        self._files = extend_config(peers=PEERS) if lists_peers else {}
        self._has_mutual_bind = has_mutual_bind

    def require_success(self, kind: Kind) -> None:
        self.latest[kind] = replace(self.latest[kind], may_fail=False)

    def publish_release(self, *, is_bad: bool = False) -> str:
        number = next(self._numbers)
        self._fleet.note("operator", f"makes release {number}{' (bad)' if is_bad else ''}")
        library = self._fleet.publish(f"t/lib/{number // 2}", LIBRARY)
        release = self._fleet.publish(
            f"t/web/{number}", {"TDEPS": library, **(CRASHES if is_bad else self._files)}
        )
        self.latest[Kind.RELEASE] = Change(Kind.RELEASE, number, format_now(), is_bad)
        return release

    def configure(self, host: FleetHost, *, is_bad: bool = False) -> None:
        def send(value: str) -> None:
            body = f'word = "{value}"\ncrash = {"true" if is_bad else "false"}\n'
            host.send_command("config apply", group=GROUP, body=body.encode(), wait_s=0)

        self._change(Kind.CONFIGURATION, host, send, " (bad)" if is_bad else "")

    def configure_concurrently(self, *, bad: FleetHost, good: FleetHost) -> None:
        """Set different keys on two hosts that cannot reach each other."""
        self._fleet.note("operator", f"sends a bad configuration to {bad.name}")
        try:
            bad.send_command("config apply", group=GROUP, body=b"crash = true", wait_s=0)
        except SteadError as error:
            self._log_refusal(error)

        def send(value: str) -> None:
            good.send_command(
                "config apply", group=GROUP, body=f'word = "{value}"'.encode(), wait_s=0
            )

        self._change(Kind.CONFIGURATION, good, send)

    def upload_file(self, host: FleetHost) -> None:
        def send(value: str) -> None:
            host.send_command(
                "file upload", group=GROUP, name=FILE_NAME, data=value.encode(), wait_s=0
            )

        self._change(Kind.FILE, host, send)

    def set_secret(self, host: FleetHost, *, is_bad: bool = False) -> None:
        """Set the password. The first call also lets all future hosts read it."""

        def send(value: str) -> None:
            arguments = ("config", "apply", "--secret", GROUP, "password", "--no-wait")
            if (
                result := host.stead(*arguments, stdin=WRONG_PASSWORD if is_bad else value)
            ).returncode:
                raise SteadError("the secret", result.stderr)
            if Kind.SECRET not in self.latest:
                host.send_command("config secret-readers", group=GROUP, rules=SECRET_RULES)

        self._change(Kind.SECRET, host, send, " (bad)" if is_bad else "")

    def add_bound_member(self) -> None:
        """Load the bound service on one more host, if there is one without it."""
        binds = [f"db:{GROUP}"] if self._has_mutual_bind else []
        for host in self._fleet.hosts:
            if host.is_up and "db" not in host.internals.services:
                self._fleet.note("operator", f"loads db on {host.name}")
                try:
                    host.load("t/db", wait_s=0, binds=binds, binding_mode="relaxed")
                except SteadError as error:
                    self._log_refusal(error)
                return

    def _change(
        self, kind: Kind, host: FleetHost, send: Callable[[str], None], remark: str = ""
    ) -> None:
        change = Change(kind, next(self._numbers), format_now())
        self._fleet.note("operator", f"sends {kind} {change.number}{remark} to {host.name}")
        try:
            send(f"value-{change.number}")
        except SteadError as error:
            self._log_refusal(error)
        else:
            self.latest[kind] = change

    def _log_refusal(self, error: SteadError) -> None:
        self._fleet.note("operator", "is refused")
        self._fleet.write_log("operator", f"| {error}")


def format_now() -> str:
    return clock.format_timestamp(clock.wall())
