"""Provide the demo's helpers: run commands, check results, stop processes and create releases."""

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
    return kept | {"STEAD_ROOT": str(root), "STEAD_ORIGIN": ORIGIN} | more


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


def build(demo: Demo, plan: Path) -> str:
    demo.stead("pkg", "build", str(plan), "--if-changed", root=BUILD)
    build_info = dict(
        line.split("=", 1)
        for line in (HOME / "results" / "last_build.env").read_text().splitlines()
    )
    artifact = BUILD / "cache" / "artifacts" / build_info["pkg_artifact"]
    if not demo.is_full_tour:
        return build_info["pkg_ident"]
    demo.stead("pkg", "verify", str(artifact), root=BUILD)
    demo.claim(
        f"{build_info['pkg_ident']} is built and its signature verifies "
        f"({artifact.stat().st_size / 1e6:.1f} MB)"
    )
    return build_info["pkg_ident"]


def publish(demo: Demo, ident: str, depot: dict[str, str]) -> None:
    artifact = BUILD / "cache" / "artifacts" / f"{ident.replace('/', '-')}-{target()}.hart"
    if not demo.is_full_tour:
        demo.stead("pkg", "upload", str(artifact), "--channel", "stable", root=BUILD, **depot)
        return
    demo.stead("pkg", "upload", str(artifact), root=BUILD, **depot)
    demo.stead("pkg", "promote", ident, "stable", root=BUILD, **depot)
    rows = json.loads(
        demo.stead("pkg", "channels", ident, "--json", root=BUILD, show=False, **depot)
    )
    channels = {row["name"] for row in rows}
    check(channels >= {"unstable", "stable"}, f"{ident} is in {channels}")
    demo.claim(f"{ident} is in the channels unstable and stable")


def target() -> str:
    return f"{os.uname().machine}-linux"


def check(condition: object, message: str) -> None:
    if not condition:
        raise ClaimError(message)


def copy_plan_with_change(version: str, old: str, new: str) -> Path:
    """Copy the guestbook's plan with a new version and one code change."""
    plan = HOME / "plans" / "guestbook"
    shutil.rmtree(plan, ignore_errors=True)
    shutil.copytree(PROJECT / "plans" / "guestbook", plan, ignore=shutil.ignore_patterns("results"))
    edit(plan / "plan.toml", 'version = "1.0.0"', f'version = "{version}"')
    edit(plan / "app" / "guestbook.py", old, new)
    return plan


def make_second_release() -> Path:
    """Create a release whose page shows the number of entries."""
    return copy_plan_with_change(
        "1.1.0",
        '"entries": entries,',
        '"entries": entries,\n                "signed": book.llen("guestbook:entries"),',
    )


def make_corrected_release() -> Path:
    """Create a release whose page includes a greeting."""
    return copy_plan_with_change(
        "1.3.0",
        '"entries": entries,',
        '"entries": entries,\n                "greeting": "welcome",',
    )


def make_broken_release() -> Path:
    """Create a release with a mistyped key: it serves the page but never becomes ready."""
    return copy_plan_with_change(
        "1.2.0", 'return {"redis": "answers"}', 'return {"redis": config["reddis"]}'
    )


def edit(path: Path, old: str, new: str) -> None:
    text = path.read_text()
    check(text.count(old) == 1, f"{path}: {old!r} does not occur exactly once")
    path.write_text(text.replace(old, new))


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
