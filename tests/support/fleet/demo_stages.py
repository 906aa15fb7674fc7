"""The demo scenario, split into cached stages that tests can request in any order.

The scenario builds Redis and a guestbook application, publishes them to a depot, runs them under a
supervisor, reconfigures and updates the guestbook, and stops everything.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import urllib.parse
import urllib.request
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any

from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.waiting import DEADLINE_S, until

STEAD = str(Path(sys.executable).with_name("stead"))


@dataclass
class CommandResult:
    """The exit code and output of a command."""

    code: int
    out: str
    err: str

    @property
    def data(self) -> Any:
        return json.loads(self.out)


def stead(
    *args: str, env: dict[str, str], stdin: str = "", cwd: Path | None = None, timeout: float = 300
) -> CommandResult:
    """Run the installed `stead` program without the caller's STEAD_* and HAB_* variables."""
    inherited = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    result = subprocess.run(
        [STEAD, *args],
        input=stdin,
        capture_output=True,
        text=True,
        env=inherited | env,
        cwd=cwd,
        check=False,
        timeout=timeout,
    )
    return CommandResult(result.returncode, result.stdout, result.stderr)


def fetch_json(url: str, form: dict[str, str] | None = None, *, token: str = "") -> dict[str, Any]:
    """Send a GET request, or a POST request if `form` is given, and return the JSON response."""
    data = urllib.parse.urlencode(form).encode() if form is not None else None
    request = urllib.request.Request(
        url, data, headers={"Authorization": f"Bearer {token}"} if token else {}
    )
    with urllib.request.urlopen(request, timeout=DEADLINE_S) as response:
        page: dict[str, Any] = json.load(response)
        return page


def find_processes_in(*directories: Path) -> list[str]:
    """List the processes whose command line or working directory is in one of the directories."""
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        try:
            command_line = (
                (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            )
            cwd = (process / "cwd").readlink()
        except OSError:
            continue
        if any(
            str(directory) in command_line or cwd.is_relative_to(directory)
            for directory in directories
        ):
            processes.append(f"{process.name} {command_line}")
    return processes


@dataclass
class DemoScenario:
    """The state of the scenario, which has one origin, one depot and one host.

    Each stage is a cached property. Reading it first runs the stages that it depends on.
    """

    home: Path
    children: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.ports = {"redis": free_port(), "guestbook": free_port()}
        self.page = f"http://127.0.0.1:{self.ports['guestbook']}/"

    # --- Environments and commands

    @property
    def build_env(self) -> dict[str, str]:
        return {"STEAD_ROOT": str(self.home / "build"), "STEAD_ORIGIN": "tale"}

    @property
    def host_env(self) -> dict[str, str]:
        return {"STEAD_ROOT": str(self.home / "host")}

    def ok(self, *args: str, env: dict[str, str], stdin: str = "") -> CommandResult:
        """Run a `stead` command and assert that it succeeds."""
        result = stead(*args, env=env, stdin=stdin, cwd=self.home)
        assert result.code == 0, (
            f"stead {' '.join(args)} exited with {result.code}\n{result.out}\n{result.err}"
        )
        return result

    def spawn(self, *args: str, env: dict[str, str], log: str) -> subprocess.Popen[bytes]:
        inherited = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        with (self.home / log).open("wb") as out:
            child = subprocess.Popen(
                [STEAD, *args],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                env=inherited | env,
                cwd=self.home,
            )
        self.children.append(child)
        return child

    def services(self) -> dict[str, dict[str, Any]]:
        return {
            row["service"]: row
            for row in self.ok("svc", "status", "--json", env=self.host_env).data
        }

    def close(self) -> None:
        while self.children:
            child = self.children.pop()
            if child.poll() is None:
                child.send_signal(signal.SIGTERM)
            try:
                child.wait(timeout=60)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()

    # --- Stages

    @cached_property
    def key(self) -> str:
        """Generate the origin's signing key and return its fingerprint."""
        self.ok("origin", "key", "generate", "tale", env=self.build_env)
        (fingerprint,) = {
            row["fingerprint"]
            for row in self.ok("origin", "key", "list", "--json", env=self.build_env).data
        }
        return str(fingerprint)

    def build(self, plan: Path) -> dict[str, Any]:
        assert self.key
        package: dict[str, Any] = self.ok(
            "pkg", "build", str(plan), "--json", env=self.build_env
        ).data
        return package

    @cached_property
    def redis(self) -> dict[str, Any]:
        return self.build(PROJECT / "plans" / "redis")

    @cached_property
    def guestbook(self) -> dict[str, Any]:
        return self.build(PROJECT / "plans" / "guestbook")

    @cached_property
    def depot(self) -> dict[str, str]:
        """Start the depot and return the environment variables for publishing to it."""
        url = f"http://127.0.0.1:{free_port()}"
        data = str(self.home / "depot")
        self.spawn(
            "depot",
            "serve",
            "--data",
            data,
            "--listen",
            url.removeprefix("http://"),
            env=self.build_env,
            log="depot.log",
        )
        until(
            "the depot responds",
            lambda: urllib.request.urlopen(f"{url}/v1/status", timeout=5).status == 200,
        )
        create = (
            "depot",
            "token",
            "create",
            "--data",
            data,
            "--account",
            "teller",
            "--scope",
            "admin",
            "--json",
        )
        token = self.ok(*create, env=self.build_env).data["token"]
        env = self.build_env | {"STEAD_DEPOT_URL": url, "STEAD_TOKEN": token}
        self.ok("origin", "create", "tale", env=env)
        return env

    def publish(self, package: dict[str, Any]) -> set[str]:
        """Upload a package, promote it to stable, and return the names of its channels."""
        self.ok("pkg", "upload", package["artifact"], env=self.depot)
        self.ok("pkg", "promote", package["ident"], "stable", env=self.depot)
        return {
            row["name"]
            for row in self.ok("pkg", "channels", package["ident"], "--json", env=self.depot).data
        }

    @cached_property
    def published_channels(self) -> dict[str, set[str]]:
        return {"redis": self.publish(self.redis), "guestbook": self.publish(self.guestbook)}

    @cached_property
    def host(self) -> subprocess.Popen[bytes]:
        """Start a supervisor that trusts the origin's key."""
        url = self.depot["STEAD_DEPOT_URL"]
        assert self.published_channels
        self.ok("origin", "key", "download", "tale", "--url", url, env=self.host_env)
        child = self.spawn(
            "sup",
            "run",
            "--own-user",
            "--update-period",
            "1",
            "--url",
            url,
            env=self.host_env,
            log="supervisor.log",
        )
        self.ok("sup", "status", "--wait", "30", env=self.host_env)
        return child

    @cached_property
    def loaded_services(self) -> dict[str, dict[str, Any]]:
        """Load both services, wait until they are healthy, and return their status."""
        assert self.host
        for name, port in self.ports.items():
            self.ok(
                "config",
                "apply",
                f"{name}.default",
                "1",
                "-",
                env=self.host_env,
                stdin=f"port = {port}\n",
            )
        load = (
            "--channel",
            "stable",
            "--url",
            self.depot["STEAD_DEPOT_URL"],
            "--strategy",
            "at-once",
        )
        self.ok(
            "svc",
            "load",
            "tale/guestbook",
            *load,
            "--bind",
            "redis:redis.default",
            env=self.host_env,
        )
        self.status_before_redis = self.services()["guestbook"]
        self.ok("svc", "load", "tale/redis", *load, env=self.host_env)
        until(
            "both services are healthy",
            lambda: [row["health"] for row in self.services().values()] == ["healthy"] * 2,
        )
        return self.services()

    @cached_property
    def page_with_entry(self) -> dict[str, Any]:
        """Add a guestbook entry and return the resulting page."""
        assert self.loaded_services
        fetch_json(self.page, {"name": "Ada"})
        return fetch_json(self.page)

    @cached_property
    def reconfigured_page(self) -> dict[str, Any]:
        """Change the title. Return the new page and the PIDs before and after the change."""
        assert self.page_with_entry
        before = self.services()["guestbook"]["pid"]
        text = f'port = {self.ports["guestbook"]}\ntitle = "Renamed"\n'
        self.ok("config", "apply", "guestbook.default", "2", "-", env=self.host_env, stdin=text)
        until("the title is new", lambda: fetch_json(self.page)["title"] == "Renamed")
        return fetch_json(self.page) | {"pids": (before, self.services()["guestbook"]["pid"])}

    @cached_property
    def updated_page(self) -> dict[str, Any]:
        """Publish a second release, wait for the update, and return the resulting page."""
        assert self.reconfigured_page
        plan = self.home / "plans" / "guestbook"
        shutil.copytree(
            PROJECT / "plans" / "guestbook", plan, ignore=shutil.ignore_patterns("results")
        )
        text = (plan / "plan.toml").read_text()
        assert 'version = "1.0.0"' in text
        (plan / "plan.toml").write_text(text.replace('version = "1.0.0"', 'version = "1.1.0"'))
        package = self.build(plan)
        self.publish(package)
        release = "/".join(package["ident"].split("/")[2:])
        until(
            "the page comes from the second release",
            lambda: fetch_json(self.page)["release"] == release,
        )
        until(
            "the guestbook is healthy", lambda: self.services()["guestbook"]["health"] == "healthy"
        )
        return fetch_json(self.page) | {
            "installed": self.ok("pkg", "list", "tale/guestbook", "--json", env=self.host_env).data
        }

    @cached_property
    def shutdown_exit_code(self) -> int:
        """Stop the supervisor and return its exit code."""
        assert self.updated_page
        self.ok("sup", "term", env=self.host_env)
        return self.host.wait(timeout=60)
