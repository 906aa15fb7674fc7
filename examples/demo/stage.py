"""Provide the demo's helpers: run commands, check results, stop processes and edit sources."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import textwrap
import time
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]
HOME = Path(os.environ.get("STEAD_DEMO_DIR", PROJECT / ".demo")).resolve()
BUILD, DEPOT, HOST, LOGS = HOME / "build", HOME / "depot", HOME / "host", HOME / "logs"
PLANS = HOME / "plans"  # The demo edits these copies, never the plans in the repository.
HOSTS = [HOST, HOME / "host2", HOME / "host3"]
STEAD = [str(Path(sys.executable).with_name("stead"))]
ORIGIN = "demo"
# per check; generous for busy machines, and an exited server is detected immediately
WAIT_S = 600.0
REQUEST_TIMEOUT_S = 60.0  # per request
WIDTH = min(shutil.get_terminal_size().columns, 100)
TERMINAL = (
    sys.stdout.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"
)


class ClaimError(Exception):
    """A check in the demo failed."""


class Demo:
    """A demo run, which prints its progress and tracks the servers that it started."""

    def __init__(self, *, is_full_tour: bool) -> None:
        self.is_full_tour = is_full_tour
        self.started_s = time.monotonic()
        self.steps = 0
        self.claims = 0
        self.children: list[subprocess.Popen[bytes]] = []
        self.depot_variables: dict[str, str] = {}  # `stead apply` needs these for its uploads.

    # --- Output

    def colorize(self, code: str, text: str) -> str:
        return f"\x1b[{code}m{text}\x1b[0m" if TERMINAL else text

    def step(self, title: str, why: str) -> None:
        self.steps += 1
        seconds = time.monotonic() - self.started_s
        print(
            f"\n{self.colorize('1;36', f'{self.steps}. {title}')}  "
            f"{self.colorize('2', f'[{seconds:.0f} s]')}",
            flush=True,
        )
        for line in textwrap.wrap(why, WIDTH, initial_indent="   ", subsequent_indent="   "):
            print(self.colorize("2", line), flush=True)

    def claim(self, text: str) -> None:
        """Report a check that has passed."""
        self.claims += 1
        lines = textwrap.wrap(
            text,
            WIDTH,
            initial_indent="   ok ",
            subsequent_indent="      ",
            break_long_words=False,
            break_on_hyphens=False,
        )
        print("\n".join(lines).replace("ok", self.colorize("32", "ok"), 1), flush=True)

    # --- Commands

    def stead(
        self, *args: str, root: Path, stdin: str | None = None, show: bool = True, **env: str
    ) -> str:
        """Run a command without a timeout and return its stdout.

        Its stderr is shown in the full tour, and after a failure.
        """
        if show:
            self.show(*args, stdin=stdin)
        done = subprocess.run(
            [*STEAD, *args],
            input=stdin,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE if "--json" in args or not self.is_full_tour else None,
            text=True,
            cwd=HOME,
            env=make_environment(root, **env),
            check=False,
        )
        if done.returncode != 0:
            raise ClaimError(
                f"stead {shlex.join(args)} exited with "
                f"{done.returncode}{format_errors(done.stderr or '')}"
            )
        if show and self.is_full_tour and done.stderr:
            print(done.stderr, end="", file=sys.stderr, flush=True)
        return done.stdout

    def run_and_print(self, *args: str, root: Path) -> None:
        """Run a command and pass its output through to the user."""
        self.show(*args)
        check(
            subprocess.run(
                [*STEAD, *args], cwd=HOME, env=make_environment(root), check=False
            ).returncode
            == 0,
            "the command failed",
        )

    def apply(self, *, expected_code: int = 0) -> None:
        """Apply the fleet file and print the progress. Only the full tour shows build logs."""
        args = ("apply", "fleet.toml", "--yes")
        self.show(*args)
        build_log = []
        with subprocess.Popen(
            [*STEAD, *args],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            cwd=HOME,
            env=make_environment(HOST, **self.depot_variables),
        ) as process:
            assert process.stdout is not None
            is_building = False
            try:
                for line in process.stdout:
                    is_build_log = is_building and line.startswith("  ")
                    is_building = is_build_log or line.startswith("building on ")
                    if is_build_log and not self.is_full_tour:
                        build_log.append(line)
                    else:
                        print(f"   {line}", end="", flush=True)
            except BaseException:
                process.terminate()  # Otherwise, an interrupted demo would wait for the rollout.
                raise
        check(
            process.returncode == expected_code,
            f"stead apply exited with {process.returncode} instead of {expected_code}"
            + format_errors("".join(build_log)),
        )

    def show(self, *args: str, stdin: str | None = None) -> None:
        fed = f" <<< {shlex.quote(stdin.strip())}" if stdin is not None else ""
        short = [argument.replace(f"{HOME}/", "").replace(f"{PROJECT}/", "") for argument in args]
        print(
            f"   {self.colorize('1', '$ stead')} {self.colorize('1', shlex.join(short) + fed)}",
            flush=True,
        )

    def serve(self, *args: str, root: Path, log: str) -> subprocess.Popen[bytes]:
        """Start a server in the background. `stop` always stops it."""
        self.show(*args)
        with (LOGS / log).open("wb") as out:
            child = subprocess.Popen(
                [*STEAD, *args],
                stdin=subprocess.DEVNULL,
                stdout=out,
                stderr=out,
                cwd=HOME,
                env=make_environment(root),
            )
        self.children.append(child)
        return child

    def wait_until(self, what: str, check: Callable[[], object]) -> None:
        """Wait until `check` returns true. Connection and parsing errors count as false."""
        deadline = time.monotonic() + WAIT_S
        while True:
            last: object = None
            try:
                if check():
                    return
            except (OSError, ValueError, KeyError, ClaimError) as error:
                last = error
            for child in self.children:
                if child.poll() is not None:
                    raise ClaimError(
                        f"{shlex.join(map(str, child.args))} exited with {child.returncode}; "
                        f"see {LOGS}"
                    )  # type: ignore[arg-type]
            if time.monotonic() > deadline:
                raise ClaimError(
                    f"timed out after {WAIT_S:.0f} s waiting until {what}"
                    + (f" ({last})" if last else "")
                )
            time.sleep(0.1)

    def deadline_s(self) -> float:
        """Return a host's health deadline, scaled so that a slow machine causes no rollback."""
        began = time.monotonic()
        self.stead("--help", root=BUILD, show=False)
        return min(300.0, max(15.0, 100 * (time.monotonic() - began)))

    def stop(self) -> None:
        """Stop the servers in reverse order with SIGTERM, then SIGKILL after 30 seconds."""
        while self.children:
            child = self.children.pop()
            if child.poll() is None:
                child.send_signal(signal.SIGTERM)
            try:
                child.wait(timeout=30)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()


def format_errors(errors: str) -> str:
    """Convert the stderr of a --json command, messages followed by an error document, to text."""
    before, brace, document = errors.rpartition("{")
    try:
        error = json.loads(brace + document)
        errors = f"{before}{error['thing']}: {error['cause']}" + (
            f"\nnext: {error['next']}" if error["next"] else ""
        )
    except (ValueError, KeyError, TypeError):
        pass
    return "".join(f"\n  {line}" for line in errors.strip().splitlines())


def make_environment(root: Path, **more: str) -> dict[str, str]:
    kept = {
        name: value for name, value in os.environ.items() if not name.startswith(("STEAD_", "HAB_"))
    }
    own = {
        "STEAD_ROOT": str(root),
        "XDG_STATE_HOME": str(BUILD),  # The builder keeps its deployer key and its cache here.
        # The demo's sources belong to no commit of the repository around them.
        "GIT_CEILING_DIRECTORIES": str(HOME.parent),
    }
    return kept | own | more


def find_free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        port: int = probe.getsockname()[1]
        return port


def request_page(url: str, form: dict[str, str] | None = None) -> dict[str, object]:
    """Send a request to the web application and return its JSON response."""
    data = urllib.parse.urlencode(form).encode() if form is not None else None
    # loopback URL
    with urllib.request.urlopen(url, data, timeout=REQUEST_TIMEOUT_S) as response:  # noqa: S310
        page: dict[str, object] = json.load(response)
        return page


def get_services(demo: Demo) -> dict[str, dict[str, object]]:
    rows = json.loads(demo.stead("svc", "status", "--json", root=HOST, show=False))
    return {row["service"]: row for row in rows}


def find_leftover_processes() -> list[str]:
    """Return the processes that still use the demo's directories."""
    processes = []
    for process in Path("/proc").glob("[0-9]*"):
        if int(process.name) == os.getpid():
            continue
        with suppress(OSError):
            command_line = (
                (process / "cmdline").read_bytes().replace(b"\0", b" ").decode(errors="replace")
            )
            where = str((process / "cwd").readlink())
            if (
                str(HOST) in command_line
                or str(DEPOT) in command_line
                or where.startswith((str(HOST), str(DEPOT)))
            ):
                processes.append(f"{process.name} {command_line}")
    return processes


def check(condition: object, message: str) -> None:
    if not condition:
        raise ClaimError(message)


def copy_plan(name: str) -> None:
    shutil.copytree(
        PROJECT / "plans" / name, PLANS / name, ignore=shutil.ignore_patterns("results")
    )


def edit_guestbook(old: str, new: str) -> None:
    """Replace a part of the guestbook's source code, and show the edit."""
    path = PLANS / "guestbook" / "app" / "guestbook.py"
    text = path.read_text()
    check(text.count(old) == 1, f"{path}: {old!r} does not occur exactly once")
    path.write_text(text.replace(old, new))
    print(f"   edit {path.relative_to(HOME)}\n     - {old}\n     + {new}", flush=True)


def set_host_port(root: Path, port: int) -> None:
    """Set the guestbook's port for one host, in its user.toml."""
    file = root / "user" / "guestbook" / "config" / "user.toml"
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(f"port = {port}\n")


@dataclass(frozen=True)
class Ports:
    """The ports that the demo uses. They are free ports, to avoid conflicts with a local redis."""

    web: int
    redis: int
    others: tuple[int, int]  # the web application on the second and third hosts
    ring: tuple[int, int, int]
    gateway: int

    @property
    def page(self) -> str:
        return f"http://127.0.0.1:{self.web}/"
