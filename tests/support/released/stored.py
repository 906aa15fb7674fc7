"""Questions about the data that a release has stored, and the answers that every later one gives.

`stored-RELEASE.tar.xz` has the data: `root/`, and what else the questions name.
`stored-RELEASE.toml` has the questions: [[disk]] before a server runs, [[depot]] while the depot
serves, [[host]] while the supervisor runs with the options of `sup`. The packages in `on_free_port`
listen on a free port instead of their default one. Each question has

    what        for the message of a failure
    run         a command, whose JSON is the answer; `code`: its exit code. FOLDER is the folder of
        the data
    get, post   or a path of the depot's API below /v1, `of = "gateway"`: of the gateway's.
        `status`: the answer's, `body`: what is sent
    as          the name of a token in [tokens]; `operator`: the same for the supervisor
    signed_by   the name of an SSH key in `operators/`, for a command in a locked ring
    keep        a name, and the keys of a value in the answer: a later question has it as token, or
        as "$NAME" in its body
    finds       a part of the answer: a table has at least these keys, a list exactly these entries;
        or one of the tables in `matches`

If the archive has a ring snapshot, the [[new_host]] checks restore it on a second supervisor, whose
root contains only the keys. The [[ring]] checks run last on both supervisors.

With `isolated = true`, the supervisors create real users and firewall rules, which requires root.

`recorded_at` is a time shortly after the release last wrote to the data. The tests set the clock
to that time, so tokens, certificates and history never expire.
"""

from __future__ import annotations

import base64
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
from supervisor.service.firewall.table import find_nft
from tests.support.network_isolation import loopback_only
from tests.support.ports import free_port
from tests.support.released.observe import QuickStory
from tests.support.temporary_files import let_others_reach
from tests.support.waiting import until


def matches(answer: Any, wanted: Any) -> bool:
    match wanted:
        case {"contains": entries}:
            return all(any(matches(each, entry) for each in answer) for entry in entries)
        case {"in_any_order": entries}:
            return len(answer) == len(entries) and matches(answer, {"contains": entries})
        case {"first": entries}:
            return matches(answer[: len(entries)], entries)
        case {"entries": number}:
            return len(answer) == number
        case {"at_least": number}:
            return bool(answer >= number)
        case {"text": pattern}:
            return (
                re.search(
                    pattern,
                    answer if isinstance(answer, str) else json.dumps(answer, ensure_ascii=False),
                )
                is not None
            )
        case {"encoded": value}:
            return matches(json.loads(base64.b64decode(answer)), value)
        case dict():
            return isinstance(answer, dict) and all(
                key in answer and matches(answer[key], value) for key, value in wanted.items()
            )
        case list():
            return (
                isinstance(answer, list)
                and len(answer) == len(wanted)
                and all(map(matches, answer, wanted))
            )
        case _:
            return bool(answer == wanted)


def extract(file: Path, directory: Path) -> None:
    """Unpack stored data. Links that pointed into a host's /hab then point into the new root."""
    with tarfile.open(file) as archive:
        # our own file, with the modes of its keys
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
    let_others_reach(directory)
    try:
        with loopback_only():
            yield
    finally:
        for user in list_service_users(directory):
            subprocess.run(["userdel", user], check=True)


class StoredData:
    """The data of a release under a folder, with the servers that present code runs on it."""

    def __init__(self, questions: Path, home: Path) -> None:
        extract(questions.with_suffix(".tar.xz"), home)
        self.home, self.questions = home, tomllib.loads(questions.read_text())
        self.tokens: dict[str, str] = self.questions["tokens"]
        self.story, self.env = (
            QuickStory(home),
            {"STEAD_ROOT": str(home / "root"), "HOME": str(home)},
        )
        self.env |= {
            f"HAB_{name.upper()}": f"port = {free_port()}"
            for name in self.questions.get("on_free_port", ())
        }
        self.url = self.gateway = ""
        self.is_isolated: bool = self.questions.get("isolated", False)

    def open(self) -> None:
        """Ask everything."""
        isolation = allow_isolation(self.home) if self.is_isolated else nullcontext()
        with isolation, set_clock(self.questions["recorded_at"]), closing(self.story):
            self.ask_all("disk")
            self.check_depot()
            self.check_supervisor("host")
            if "new_host" in self.questions:
                new_root = self.home / "new-root"
                shutil.copytree(self.home / "root/cache/keys", new_root / "cache/keys")
                self.env["STEAD_ROOT"] = str(new_root)
                self.check_supervisor("new_host")

    def check_depot(self) -> None:
        """Start the depot and run its checks. The depot runs until `story` is closed."""
        address = f"127.0.0.1:{free_port()}"
        self.url = f"http://{address}"
        self.story.spawn("depot", "serve", "--listen", address, env=self.env, log="depot.log")
        until(
            "the depot serves the stored data",
            lambda: urllib.request.urlopen(f"{self.url}/v1/status", timeout=5).status == 200,
        )
        self.env["STEAD_DEPOT_URL"] = self.url
        self.ask_all("depot")

    def check_supervisor(self, part: str) -> None:
        """Start a supervisor, run the checks of one section, and stop the supervisor."""
        address = f"127.0.0.1:{free_port()}"
        self.gateway = f"http://{address}"
        options = (
            "--listen-gossip=127.0.0.1:0",
            f"--listen-http={address}",
            "--no-mdns",
            *(() if self.is_isolated else ("--own-user",)),
            *self.questions["sup"],
        )
        self.story.spawn("sup", "run", *options, env=self.env, log=f"{part}.log")
        self.story.ok("sup", "status", "--wait", "30", env=self.env)
        self.ask_all(part)
        if "ring" in self.questions:
            self.ask_all("ring")
        self.story.ok("sup", "term", env=self.env)

    def ask_all(self, part: str) -> None:
        for question in self.questions[part]:
            # The supervisor may still be starting its services.
            if part in ("host", "new_host") and question.get("code", 0) == 0:
                until(question["what"], lambda question=question: self.check(question))
            else:
                self.check(question)

    def check(self, question: Mapping[str, Any]) -> bool:
        answer = self.answer(question)
        assert matches(answer, question.get("finds", answer)), (
            f"{question['what']}: {json.dumps(answer, ensure_ascii=False)[:3000]}"
        )
        if "keep" in question:
            name, *keys = question["keep"]
            self.tokens[name] = reduce(getitem, keys, answer)
        return True

    def answer(self, question: Mapping[str, Any]) -> Any:
        if "run" not in question:
            return self.request(question)
        env = {
            name: self.tokens[question[key]]
            for key, name in (("as", "STEAD_TOKEN"), ("operator", "STEAD_SUP_TOKEN"))
            if key in question
        }
        if "signed_by" in question:
            env["STEAD_OPERATOR_KEY"] = str(self.home / "operators" / question["signed_by"])
        command = [word.replace("FOLDER", str(self.home)) for word in shlex.split(question["run"])]
        done = self.story.command(*command, "--json", env=self.env | env)
        assert done.code == question.get("code", 0), (
            f"{question['what']}: exit code {done.code}\n{done.out}\n{done.err}"
        )
        try:
            return json.loads(done.out or "null")
        except ValueError:
            return [json.loads(line) for line in done.out.splitlines()]  # of a log

    def request(self, question: Mapping[str, Any]) -> Any:
        """The answer as JSON, or the text of anything else."""
        headers = (
            {"Authorization": f"Bearer {self.tokens[question['as']]}"} if "as" in question else {}
        )
        method, path = next(
            (method, question[method]) for method in ("get", "post", "put") if method in question
        )
        server = self.gateway if self.gateway and question.get("of") == "gateway" else self.url
        fields = {
            name: self.tokens[value[1:]] if value.startswith("$") else value
            for name, value in question.get("body", {}).items()
        }
        body = json.dumps(fields).encode() if fields else None
        try:
            with urllib.request.urlopen(
                urllib.request.Request(f"{server}/v1{path}", body, headers, method=method.upper()),
                timeout=20,
            ) as answer:
                status, text = answer.status, answer.read()
        except urllib.error.HTTPError as error:
            with error:
                status, text = error.code, error.read()
        assert status == question.get("status", 200), (
            f"{question['what']}: status {status}: {text[:300]!r}"
        )
        try:
            return json.loads(text or "null")
        except ValueError:
            return text.decode(errors="replace")
