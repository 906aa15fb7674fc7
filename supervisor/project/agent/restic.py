"""A repository of restic, which encrypts, stores only what has changed, and reaches other hosts and buckets."""

from __future__ import annotations

import json
import os
import subprocess
from collections.abc import Mapping
from datetime import datetime
from pathlib import Path
from typing import Any, Final

from hart.dataclass import dataclass, field
from hart.errors import DeniedError, NotFoundError, UnavailableError
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.root import DEFAULT_ROOT, Root

KEEP: Final = ("--keep-last=5", "--keep-daily=7", "--keep-weekly=4", "--keep-monthly=6")
INCOMPLETE: Final = 3  # its exit code when a file could not be read
ASK_S: Final = 90.0  # it would try for many minutes to reach a bucket


@dataclass(frozen=True, slots=True, kw_only=True)
class Repository:
    """`folder`: of the project on this host. `credentials`: variables for a bucket."""

    address: str
    key: str
    folder: Path
    credentials: Mapping[str, str] = field(default_factory=dict)

    def run(self, *words: str, deadline_s: float | None = None) -> bytes:
        """NotFoundError: there is no repository. DeniedError: it has another key. UnavailableError."""
        program = InstalledTree(Root(DEFAULT_ROOT)).get(Ident("stead", "backup")).path / "bin/restic"
        options = ["-o", f"sftp.command=ssh -F {self.folder}/ssh_config backups -s sftp", f"--cache-dir={self.folder}/cache"]
        env = {"PATH": os.environ["PATH"], "RESTIC_REPOSITORY": self.address, "RESTIC_PASSWORD": self.key, **self.credentials}
        thing = f"backups in {self.address.replace('sftp:backups:', '')}"
        try:
            argv = [str(program), *options, *words]
            done = subprocess.run(argv, env=env, stdin=subprocess.DEVNULL, capture_output=True, timeout=deadline_s, check=False)
        except subprocess.TimeoutExpired:
            raise UnavailableError(thing, f"no answer within {deadline_s:g} s") from None
        lines = [line for line in done.stderr.decode(errors="replace").splitlines() if line.strip()]
        unread = [line for line in lines if line.startswith(("error:", "scan:")) and "no such file" not in line]
        if done.returncode == 0 or (done.returncode == INCOMPLETE and not unread):  # files of a running service come and go
            return done.stdout
        fatal = next((line for line in lines if line.startswith(("Fatal:", "subprocess ssh:"))), lines[-1] if lines else "restic failed")
        if "wrong password" in fatal:
            raise DeniedError(thing, "have another key")
        if "unable to open config file" in fatal and any(each in fatal for each in ("no such file", "not exist")):
            raise NotFoundError(thing, "do not exist")
        raise UnavailableError(thing, (unread or [fatal])[0].removeprefix("Fatal: "))

    def snapshots(self) -> list[dict[str, Any]]:
        """The newest last."""
        rows = json.loads(self.run("snapshots", "--json", "--no-lock", deadline_s=ASK_S)) or []
        found = [{"id": row["short_id"], "at": datetime.fromisoformat(row["time"]).timestamp()} for row in rows]
        return sorted(found, key=lambda row: row["at"])

    def create(self) -> None:
        """Unless it exists."""
        try:
            self.snapshots()
        except NotFoundError:
            self.run("init", deadline_s=ASK_S)

    def size(self, snapshot: str) -> int:
        return int(json.loads(self.run("stats", "--json", "--no-lock", snapshot))["total_size"])
