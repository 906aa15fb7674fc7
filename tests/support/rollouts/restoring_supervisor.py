"""A simulated supervisor for testing deployment history and rollout restores.

Releases are identified by number. The test service has one observable setting, `word`.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, NamedTuple

from hart.root import Root
from supervisor.base import clock
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.features.restore.driver import RestoreDriver
from supervisor.features.restore.recorder import HistoryRecorder
from supervisor.model.groups.web_routes import web_routes
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, install_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated


class Running(NamedTuple):
    """The release, `word` setting and domains of a service, observed independently of history."""

    release: int
    word: str
    domains: tuple[str, ...] = ()


def make_release_ident(name: str, number: int) -> str:
    return f"t/{name}/1.0/{20260101000000 + number}"


def install_numbered_release(
    root: Root, name: str, number: int, *, binds: str = "", schema: dict[str, Any] | None = None
) -> str:
    """Install a release whose process logs `RELEASE:WORD` at startup, and return its ident."""
    template = (
        f'{{"word": "{number}:{{{{cfg.word}}}}", "crash": {{{{toJson cfg.crash}}}}, "stubborn": '
        "false }\n"
    )
    files = {
        "config/service.json": template,
        "default.toml": f"{DEFAULT_TOML}port = 8000\n",
        "service.toml": "",
    }
    files |= {"config.schema.json": json.dumps(schema)} if schema else {}
    install_package(
        root,
        make_release_ident(name, number),
        files=files,
        metafiles={"EXPORTS": "port=port\n", "BINDS": f"{binds}=port\n" if binds else ""},
    )
    return make_release_ident(name, number)


class RestoreHarness:
    """Shortcuts for loading, deploying, configuring and restoring services on one host."""

    def __init__(self, host: SimulatedSupervisor, min_healthy_time: str) -> None:
        self.host, self._policy = host, {"min_healthy_time": min_healthy_time, "deadline": "5s"}

    def load(
        self,
        name: str,
        *,
        strategy: str = "rolling",
        binds: str = "",
        schema: dict[str, Any] | None = None,
    ) -> None:
        install_numbered_release(self.host.root, name, 1, binds=binds, schema=schema)
        self.host.load(
            f"t/{name}",
            strategy=strategy,
            policy=self._policy,
            binds=[f"{binds}:{binds}.default"] if binds else [],
        )

    def deploy(
        self, name: str, number: int, *, binds: str = "", wait_s: float = 60, **fields: Any
    ) -> None:
        self.host.send_command(
            "deploy start",
            group=name,
            release=install_numbered_release(self.host.root, name, number, binds=binds),
            wait_s=wait_s,
            **fields,
        )

    def configure(self, name: str, text: str, **fields: Any) -> None:
        self.host.send_command("config apply", group=name, body=text.encode(), **fields)

    def mark_restore_point(self) -> str:
        """Return a timestamp to restore to, with idle time before and after it."""
        self.host.wait(3)
        timestamp = clock.format_timestamp(math.floor(clock.wall()))
        self.host.wait(1)
        return timestamp

    def difference(self, at: str, **fields: Any) -> dict[str, Any]:
        """Return the changes that a restore to `at` would make, by service name."""
        response = self.host.send_command("deploy restore difference", at=at, **fields)
        return {row["group"].partition(".")[0]: row for row in response["groups"]}

    def restore(self, at: str = "", *, wait_s: float = 120, **fields: Any) -> Any:
        return self.host.send_command("deploy restore", at=at, wait_s=wait_s, by="ann", **fields)

    def running(self, name: str) -> Running:
        """Return what the service's latest process was started with."""
        notes = (self.host.root.service(name) / "data" / "notes").read_bytes()[-300:].decode()
        release, word = re.findall(r"start (\d+):(\S+) ", notes)[-1]
        inside = self.host.internals
        routes = [
            route
            for route in web_routes(inside.census, inside.sys.member_id)
            if route.group == f"{name}.default"
        ]
        return Running(
            int(release), word, tuple(domain for route in routes for domain in route.domains)
        )


@contextmanager
def restore_harness(
    path: Path,
    depot: SimulatedDepot | None = None,
    *,
    min_healthy_time: str = "0s",
    **settings: Any,
) -> Iterator[RestoreHarness]:
    """Start the supervisor, and yield its harness. It only polls channels if `depot` is given."""
    channels = (
        [lambda host: ChannelPoller(host, host.rollouts, host.proposer)]
        if depot is not None
        else []
    )
    with simulated(
        Root(path),
        in_ring=True,
        depot=depot,
        parts=[HistoryRecorder, RestoreDriver, *channels],
        **settings,
    ) as host:
        yield RestoreHarness(host, min_healthy_time)
