"""Install sample service packages, and run them under a real supervisor process.

The holder is the parent process of the supervisor and all services. It keeps the services running
while the supervisor restarts.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from hart.ident import Ident
from hart.root import Root
from hart.target import host_target
from supervisor.base.control import client
from supervisor.model.settings import Settings
from tests.support import forked
from tests.support.supervisor.operator import Operator
from tests.support.waiting import until

# The sample service records its starts and signals in data/notes. In its configuration, `word`
# labels those records, `crash` makes it exit with 7, and `stubborn` makes it ignore SIGTERM.
SERVICE = r"""
import json, os, signal, sys, time
from pathlib import Path

config = json.loads(Path(sys.argv[1]).read_text())
data = Path(sys.argv[2])

def note(what):
    with (data / "notes").open("a") as notes:
        notes.write(f"{what} {os.getpid()}\n")

def term(number, frame):
    note("term")
    if not config.get("stubborn"):
        sys.exit(0)

def hup(number, frame):
    note("hup " + json.loads(Path(sys.argv[1]).read_text())["word"])

signal.signal(signal.SIGTERM, term)
signal.signal(signal.SIGHUP, hup)
(data / "up").unlink(missing_ok=True)
note("start " + config["word"])
print("hello from", config["word"], flush=True)
if config.get("crash"):
    sys.exit(7)
(data / "up").write_text(str(os.getpid()))
while True:
    signal.pause()
"""
RUN = (
    "#!/bin/sh\nexec {{sh cfg.python}} {{sh pkg.path}}/service.py {{sh "
    "pkg.svc_config_path}}/service.json {{sh pkg.svc_data_path}}\n"
)


def config_template(more: str = "") -> str:
    """Return the sample service's config template, with `more` appended to the JSON object."""
    return (
        '{"word": {{toJson cfg.word}}, "crash": {{toJson cfg.crash}}, "stubborn": '
        f"{{{{toJson cfg.stubborn}}}}{more} }}\n"
    )


DEFAULT_TOML = (
    f'word = "first"\ncrash = false\nstubborn = false\npython = {json.dumps(sys.executable)}\n'
)
READY = 'test "$(cat {{pkg.svc_data_path}}/up)" = "$(cat {{pkg.svc_pid_file}})"'
SERVICE_TOML = f"""
[ready]
exec = '{READY}'
interval_s = 0.05
deadline_s = 60
"""
RECONFIGURE = '#!/bin/sh\nkill -HUP "$(cat {{sh pkg.svc_pid_file}})"\n'


def install_package(
    root: Root,
    ident: str,
    *,
    files: Mapping[str, str] | None = None,
    metafiles: Mapping[str, str] | None = None,
) -> Ident:
    """Install the sample service as `ident` by writing its files directly under `root`.

    `files` and `metafiles` add or replace files. An empty string omits the file.
    """
    parsed = Ident.parse_full(ident)
    content = {
        "service.py": SERVICE,
        "hooks/run": RUN,
        "config/service.json": config_template(),
        "service.toml": SERVICE_TOML,
        "default.toml": DEFAULT_TOML,
        "IDENT": f"{ident}\n",
        "TARGET": f"{host_target()}\n",
        "BUILD_ROOT": f"{root.path}\n",
        "TEMPLATES": "strict\n",
        "SHUTDOWN_TIMEOUT": "3\n",
        **(metafiles or {}),
        **(files or {}),
    }
    path = root.package(parsed)
    for name, text in content.items():
        if text:
            file = path / name
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
    return parsed


STEAD = (str(Path(sys.executable).with_name("stead")),)


class RealSupervisor(Operator):
    """A running supervisor and its holder, with their own root directory."""

    def __init__(self, root: Root, process: subprocess.Popen[bytes] | forked.Forked) -> None:
        self.root, self.process = root, process
        self.settings = Settings(root=root)

    def send_command(self, command: str, **fields: Any) -> Any:
        return client.send_raw(
            self.settings.control_socket, {"command": command, **fields}, lambda _: None
        )

    def until(self, description: str, condition: Callable[[], object]) -> None:
        """Wait for a condition, and fail immediately if the holder exits first.

        A restarting supervisor and a missing file count as a false result.
        """
        not_ready = (client.UnavailableError, FileNotFoundError)

        def check() -> object:
            try:
                result = condition()
            except not_ready:
                assert_running()
                raise
            if not result:
                assert_running()
            return result

        def assert_running() -> None:
            assert self.process.poll() is None, f"the holder exited with {self.process.returncode}"

        until(description, check, retry_on=not_ready, interval_s=0.02, details=self.log)

    def kill_supervisor(self, pid: int | None = None) -> None:
        """Kill the supervisor with SIGKILL and wait for its replacement to respond."""
        killed = pid or self.send_command("sup status")["pid"]
        os.kill(killed, signal.SIGKILL)
        self.until(
            "a new supervisor responds", lambda: self.send_command("sup status")["pid"] != killed
        )

    def log(self) -> str:
        return (self.root.path / "supervisor.log").read_text()

    def stop(self) -> int:
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGTERM)
        return self.process.wait(timeout=60)


@contextmanager
def run_supervisor(
    root: Root,
    *arguments: str,
    env: Mapping[str, str] | None = None,
    within: Sequence[str] = (),
    stead: Sequence[str] = (),
) -> Iterator[RealSupervisor]:
    """Run `stead sup run` under `root`, and stop the supervisor and its services on exit.

    `within` is a wrapper command that executes the supervisor. `stead` selects the executable, for
    example that of another version. If neither is set, the supervisor is forked from the test
    process (see tests/support/forked.py).
    """
    root.path.mkdir(parents=True, exist_ok=True)
    settings = [
        f"--root={root.path}",
        "--service-min-backoff-period=0.2",
        "--service-max-backoff-period=0.5",
        *arguments,
    ]
    clean_env = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    environ = {**clean_env, **(env or {})}
    process: subprocess.Popen[bytes] | forked.Forked
    with (root.path / "supervisor.log").open("ab") as log:
        if within or stead:
            command = [*within, *(stead or STEAD), "sup", "run", *settings]
            process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=environ,
                start_new_session=True,
            )
        else:
            process = forked.start(["sup", "run", *settings], environ, log.fileno())
    host = RealSupervisor(root, process)
    try:
        host.until("the supervisor responds", lambda: host.send_command("sup status"))
        yield host
    finally:
        host.stop()
