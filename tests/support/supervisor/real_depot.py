"""Run a real depot (package server) and publish signed releases of the sample service to it."""

from __future__ import annotations

import json
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from hart.archive import extract
from hart.archive.pack import pack_blocks
from hart.artifact import sign_blocks, sign_payload
from hart.ident import Ident
from hart.keys.cache import KeyCache
from hart.keys.format import generate_signing_pair
from hart.root import Root
from hart.target import host_target
from tests.support import forked
from tests.support.supervisor.real_supervisor import install_package
from tests.support.waiting import until

KEY = generate_signing_pair("t", "20260101000000", seed=bytes(32))


@dataclass(slots=True)
class TestDepot:
    """A running depot, with a separate root directory in which its packages are built."""

    __test__ = False
    url: str
    build_root: Root
    env: Mapping[str, str]
    process: forked.Forked

    def restart(self) -> None:
        """Restart the depot with the same port and data."""
        self.process.terminate()
        assert self.process.wait(timeout=30) == 0
        self.process, _ = _serve(self.build_root.path.parent, self.url.removeprefix("http://"))

    def stead(self, *arguments: str) -> str:
        result = forked.stead(*arguments, env=self.env)
        assert result.returncode == 0, result.stderr
        return result.stdout

    def publish(
        self,
        ident: str,
        channel: str = "stable",
        *,
        files: Mapping[str, str] | None = None,
        both: bool = False,
    ) -> None:
        """Build, sign and upload the sample service, and promote it to `channel`.

        The artifact is in Habitat's format. Optionally, one in Stead's format is uploaded too.
        """
        parsed = install_package(
            self.build_root, ident, files=files, metafiles={"RELOCATABLE": "yes\n"}
        )
        if both:
            self.pack_stead_format(parsed)
        self.upload(parsed, channel)

    def pack_stead_format(self, parsed: Ident) -> Path:
        """Create the Stead-format artifact where `pkg upload` looks for it, and return its path."""
        payload = self.build_root.path / "payload"
        with payload.open("wb") as out:
            header, _ = pack_blocks(
                self.build_root.package(parsed), parsed, out, mtime=1_700_000_000
            )
        artifact = self.build_root.path / "stead" / parsed.archive_name(str(host_target()))
        artifact.parent.mkdir(exist_ok=True)
        sign_blocks(header, payload, artifact, KEY)
        return artifact

    def upload(self, parsed: Ident, channel: str) -> None:
        """Pack, sign, upload and promote a package that is installed in the build root."""
        payload = self.build_root.path / "payload"
        with payload.open("wb") as out:
            extract.pack(self.build_root.package(parsed), parsed, out, mtime=1_700_000_000, level=0)
        artifact = self.build_root.path / parsed.archive_name(str(host_target()))
        sign_payload(payload, artifact, KEY)
        self.stead("pkg", "upload", str(artifact), "--channel", channel)

    def install_key_in(self, root: Root) -> None:
        """Put the origin's public key into a host's key cache."""
        KeyCache(root.keys).store(KEY.public)

    def demote(self, ident: str, channel: str = "stable") -> None:
        self.stead("pkg", "demote", str(Ident.parse(ident)), channel)


@contextmanager
def depot(directory: Path) -> Iterator[TestDepot]:
    """Run a depot that has the origin `t`, and stop it on exit."""
    bench = Root(directory / "bench")
    bench.path.mkdir(parents=True)
    KeyCache(bench.keys).store(KEY)
    KeyCache(bench.keys).store(KEY.public)
    clean_env = _get_clean_env()
    data = ["--data", str(directory / "data")]
    token = json.loads(
        forked.stead(
            "depot", "token", "create", *data, "--account", "me", "--json", env=clean_env
        ).stdout
    )["token"]
    process, url = _serve(directory, "127.0.0.1:0")
    env = {**clean_env, "STEAD_ROOT": str(bench.path), "STEAD_DEPOT_URL": url, "STEAD_TOKEN": token}
    server = TestDepot(url, bench, env, process)
    try:
        server.stead("origin", "create", "t")
        yield server
    finally:
        server.process.terminate()
        server.process.wait(timeout=30)


def _serve(directory: Path, listen: str) -> tuple[forked.Forked, str]:
    """Start a depot, wait until it listens, and return its process and URL."""
    log = directory / "depot.log"
    with log.open("wb") as out:
        process = forked.start(
            ["depot", "serve", "--data", str(directory / "data"), "--listen", listen],
            _get_clean_env(),
            out.fileno(),
        )

    def find_url() -> re.Match[str] | None:
        assert process.poll() is None, f"the depot has exited: {log.read_text()}"
        return re.search(r"http://127\.0\.0\.1:[1-9][0-9]*", log.read_text())

    url_match = until(
        "the depot listens", find_url, retry_on=(), interval_s=0.01, details=log.read_text
    )
    return process, url_match.group()


def _get_clean_env() -> dict[str, str]:
    return {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
