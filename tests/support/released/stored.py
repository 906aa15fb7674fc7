"""Check that the current code can read the data that an earlier release has stored.

`stored-RELEASE.tar.xz` contains `root/` and any other files that the checks refer to.
`stored-RELEASE.toml` lists the checks. [[disk]] checks run without a server, [[depot]] checks run
against the depot, and [[host]] checks run against a supervisor with the options in `sup`. Packages
in `on_free_port` listen on a free port instead of their default one. A check has these keys:

    what        A description for the failure message.
    run         A command whose JSON output is checked. FOLDER stands for the data directory.
    code        The command's expected exit code.
    get, post   A path below /v1 in the depot's API, or in the supervisor's if `of = "gateway"`.
    body        The request body.
    status      The expected HTTP status.
    as          The name of the token in [tokens] to authenticate with.
    operator    The name of the token to use for supervisor commands.
    signed_by   The name of an SSH key in `operators/`, for a command in a locked ring.
    keep        A name, followed by the key path of a value in the result. Later checks can use
                that value as a token, or as "$NAME" in their body.
    finds       A pattern that the result must match. See `matches`.

If the archive has a ring snapshot, the [[new_host]] checks restore it on a second supervisor, whose
root contains only the keys. The [[ring]] checks run last on both supervisors.

With `isolated = true`, the supervisors create real users and firewall rules, which requires root.

`recorded_at` is a time shortly after the release last wrote to the data. The tests set the clock
to that time, so tokens, certificates and history never expire.
"""

from __future__ import annotations

import base64
import fcntl
import json
import os
import re
import shlex
import shutil
import subprocess
import tarfile
import time
import tomllib
import urllib.error
import urllib.request
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager, nullcontext
from datetime import datetime
from functools import reduce
from operator import getitem
from pathlib import Path
from typing import Any

import pytest

from hart.runtime.private_view import find_view_obstacle
from steadlib.linux.service_user import list_service_users
from supervisor.features.firewall.table import find_nft
from tests.support.network_isolation import loopback_only
from tests.support.ports import free_port
from tests.support.released.observe import ForkedScenario
from tests.support.temporary_files import make_world_accessible
from tests.support.waiting import until


def matches(actual: Any, expected: Any) -> bool:
    """Return whether a JSON value matches a pattern.

    A dict may have additional keys, whereas a list must have exactly the expected entries. Special
    keys such as `contains` select other comparisons.
    """
    match expected:
        case {"contains": entries}:
            return all(any(matches(item, entry) for item in actual) for entry in entries)
        case {"in_any_order": entries}:
            return len(actual) == len(entries) and matches(actual, {"contains": entries})
        case {"first": entries}:
            return matches(actual[: len(entries)], entries)
        case {"entries": number}:
            return len(actual) == number
        case {"at_least": number}:
            return bool(actual >= number)
        case {"text": pattern}:
            return (
                re.search(
                    pattern,
                    actual if isinstance(actual, str) else json.dumps(actual, ensure_ascii=False),
                )
                is not None
            )
        case {"encoded": value}:
            return matches(json.loads(base64.b64decode(actual)), value)
        case dict():
            return isinstance(actual, dict) and all(
                key in actual and matches(actual[key], value) for key, value in expected.items()
            )
        case list():
            return (
                isinstance(actual, list)
                and len(actual) == len(expected)
                and all(map(matches, actual, expected, strict=False))
            )
        case _:
            return bool(actual == expected)


def extract(file: Path, directory: Path) -> None:
    """Unpack stored data. Links that pointed into a host's /hab then point into the new root."""
    with tarfile.open(file) as archive:
        # The archive is trusted, and its key files must keep their permissions.
        archive.extraction_filter = getattr(tarfile, "fully_trusted_filter", None)
        for member in archive:
            if member.issym() and member.linkname.startswith("/hab/"):
                member.linkname = str(directory / "root" / member.linkname.removeprefix("/hab/"))
        archive.extractall(directory)


@contextmanager
def set_clock(start: datetime) -> Iterator[None]:
    """Run the wall clock from `start` in this process and in the Stead processes forked from it.

    File modification times and executed programs, such as hooks, still use the real clock.
    """
    real_time_ns = time.time_ns
    offset_ns = int(start.timestamp() * 1e9) - real_time_ns()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(time, "time_ns", lambda: real_time_ns() + offset_ns)
        patch.setattr(time, "time", lambda: time.time_ns() / 1e9)
        yield


@contextmanager
def allow_isolation(directory: Path) -> Iterator[None]:
    """Give the roots in a directory their own firewall, and delete their users afterward."""
    if os.geteuid() != 0 or not find_nft():
        pytest.skip("isolated services require root and nftables")
    if obstacle := find_view_obstacle():
        pytest.skip(obstacle)
    make_world_accessible(directory)
    # Several recordings have the same users, so parallel tests take turns.
    with open(__file__, "rb") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        try:
            with loopback_only():
                yield
        finally:
            for user in list_service_users(directory):
                subprocess.run(["userdel", user], check=True)


class StoredData:
    """The extracted data of a release, and the current servers that run on it."""

    def __init__(self, checks_file: Path, home: Path) -> None:
        extract(checks_file.with_suffix(".tar.xz"), home)
        self.home, self.checks = home, tomllib.loads(checks_file.read_text())
        self.tokens: dict[str, str] = self.checks["tokens"]
        self.scenario, self.env = (
            ForkedScenario(home),
            {"STEAD_ROOT": str(home / "root"), "HOME": str(home)},
        )
        self.env |= {
            f"HAB_{name.upper()}": f"port = {free_port()}"
            for name in self.checks.get("on_free_port", ())
        }
        self.url = self.gateway = ""
        self.is_isolated: bool = self.checks.get("isolated", False)

    def run_all_checks(self) -> None:
        isolation = allow_isolation(self.home) if self.is_isolated else nullcontext()
        with isolation, set_clock(self.checks["recorded_at"]), closing(self.scenario):
            self.run_section("disk")
            self.check_depot()
            self.check_supervisor("host")
            if "new_host" in self.checks:
                new_root = self.home / "new-root"
                shutil.copytree(self.home / "root/cache/keys", new_root / "cache/keys")
                self.env["STEAD_ROOT"] = str(new_root)
                self.check_supervisor("new_host")

    def check_depot(self) -> None:
        """Start the depot and run its checks. The depot runs until `scenario` is closed."""
        address = f"127.0.0.1:{free_port()}"
        self.url = f"http://{address}"
        self.scenario.spawn("depot", "serve", "--listen", address, env=self.env, log="depot.log")
        until(
            "the depot serves the stored data",
            lambda: urllib.request.urlopen(f"{self.url}/v1/status", timeout=5).status == 200,
        )
        self.env["STEAD_DEPOT_URL"] = self.url
        self.run_section("depot")

    def check_supervisor(self, section: str) -> None:
        """Start a supervisor, run the checks of one section, and stop the supervisor."""
        address = f"127.0.0.1:{free_port()}"
        self.gateway = f"http://{address}"
        options = (
            "--listen-gossip=127.0.0.1:0",
            f"--listen-http={address}",
            "--no-mdns",
            *(() if self.is_isolated else ("--own-user",)),
            *self.checks["sup"],
        )
        self.scenario.spawn("sup", "run", *options, env=self.env, log=f"{section}.log")
        self.scenario.ok("sup", "status", "--wait", "30", env=self.env)
        self.run_section(section)
        if "ring" in self.checks:
            self.run_section("ring")
        self.scenario.ok("sup", "term", env=self.env)

    def run_section(self, section: str) -> None:
        for check in self.checks[section]:
            # The supervisor may still be starting its services.
            if section in ("host", "new_host", "image") and check.get("code", 0) == 0:
                until(check["what"], lambda check=check: self.check(check))
            else:
                self.check(check)

    def check(self, check: Mapping[str, Any]) -> bool:
        result = self.execute(check)
        assert matches(result, check.get("finds", result)), (
            f"{check['what']}: {json.dumps(result, ensure_ascii=False)[:3000]}"
        )
        if "keep" in check:
            name, *keys = check["keep"]
            self.tokens[name] = reduce(getitem, keys, result)
        return True

    def execute(self, check: Mapping[str, Any]) -> Any:
        if "run" not in check:
            return self.request(check)
        env = {
            name: self.tokens[check[key]]
            for key, name in (("as", "STEAD_TOKEN"), ("operator", "STEAD_SUP_TOKEN"))
            if key in check
        }
        if "signed_by" in check:
            env["STEAD_OPERATOR_KEY"] = str(self.home / "operators" / check["signed_by"])
        command = [word.replace("FOLDER", str(self.home)) for word in shlex.split(check["run"])]
        result = self.scenario.command(*command, "--json", env=self.env | env)
        assert result.code == check.get("code", 0), (
            f"{check['what']}: exit code {result.code}\n{result.out}\n{result.err}"
        )
        try:
            return json.loads(result.out or "null")
        except ValueError:
            return [json.loads(line) for line in result.out.splitlines()]  # Logs are JSON lines.

    def request(self, check: Mapping[str, Any]) -> Any:
        """Send a check's HTTP request, and return the response as parsed JSON or as text."""
        headers = {"Authorization": f"Bearer {self.tokens[check['as']]}"} if "as" in check else {}
        method, path = next(
            (method, check[method]) for method in ("get", "post", "put") if method in check
        )
        server = self.gateway if self.gateway and check.get("of") == "gateway" else self.url
        fields = {
            name: self.tokens[value[1:]] if value.startswith("$") else value
            for name, value in check.get("body", {}).items()
        }
        body = json.dumps(fields).encode() if fields else None
        try:
            with urllib.request.urlopen(
                urllib.request.Request(f"{server}/v1{path}", body, headers, method=method.upper()),
                timeout=20,
            ) as response:
                status, text = response.status, response.read()
        except urllib.error.HTTPError as error:
            with error:
                status, text = error.code, error.read()
        assert status == check.get("status", 200), (
            f"{check['what']}: status {status}: {text[:300]!r}"
        )
        try:
            return json.loads(text or "null")
        except ValueError:
            return text.decode(errors="replace")
