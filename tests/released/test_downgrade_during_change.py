"""The way back to a release that knows one copy of a service only, while two run: the one that
serves is not killed.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.linux import procfs
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, code_of, python_for
from tests.support.supervisor.overlap_clients import LISTEN, clients, is_free, listeners, release
from tests.support.supervisor.real_supervisor import Supervised, supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

ONE_COPY = "6e80becf"
OPTIONS = ("--own-user", "--no-mdns", "--http-disable")
# at each request, as for a DNS request
BINDS = '    socket.create_server(("127.0.0.1", 0)).close()\n    status ='


@pytest.fixture(scope="module")
def earlier(tmp_path_factory: pytest.TempPathFactory) -> str:
    """The Python of that release."""
    folder = tmp_path_factory.mktemp("code")
    return python_for(code_of(ONE_COPY, folder), folder / "python")


def begin_change(host: Supervised, port: int, listen: str) -> Path:
    """Until the second release starts beside the first. It goes on when the returned file is
    there.
    """
    package, goes_on = (
        host.root.package(Ident.parse(release(host.root, 1, "two", port, listen=listen, slow=0))),
        host.root.path / "goes-on",
    )
    for name, old, new in (
        ("hooks/run", "exec ", f"until test -e {goes_on}; do sleep 0.1; done\nexec "),
        ("service.toml", "deadline_s = 8", "deadline_s = 300"),
        ("server.py", "    status =", BINDS),
    ):
        (package / name).write_text((package / name).read_text().replace(old, new))
    host.load("t/web", force=True, wait_s=0)
    host.until("two copies run", (host.root.sup / "held" / "web._next.json").exists)
    return goes_on


def switch_to(program: str, root: Root) -> subprocess.CompletedProcess[str]:
    """By the command of that version."""
    command = [program, *STEAD, "sup", "upgrade", f"--root={root.path}", f"--python={program}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize("listen", [LISTEN, ""], ids=["listen", "own-ports"])
def test_a_downgrade_during_a_change_fails_no_request(
    tmp_path: Path, earlier: str, listen: str
) -> None:
    """It is refused while the earlier copy serves, which that version would stop to go on with the
    change. Later it stops the other.
    """
    root, port, present = (
        Root(tmp_path / "root"),
        free_port(),
        python_for(PROJECT, tmp_path / "python"),
    )
    release(root, 0, "one", port, listen=listen, slow=0)
    with supervised(root, *OPTIONS, stead=(present, *STEAD)) as host:
        first = host.load("t/web")["pid"]
        with clients(port) as answers:
            goes_on = begin_change(host, port, listen)
            refused = switch_to(earlier, root)
            assert refused.returncode != 0
            assert "stead svc status web" in refused.stderr
            assert host.row("web")["pid"] == first
            goes_on.touch()
            host.until(
                "the next copy serves", lambda: answers["two"] and host.row("web")["pid"] != first
            )
            second = host.row("web")["pid"]
            assert switch_to(earlier, root).returncode == 0
            host.until(
                "one copy is left", lambda: not procfs.is_alive(first) and listeners(port) == 1
            )
            before = answers["two"]
            host.until("it answers", lambda: answers["two"] > before + 20)
        assert set(answers) <= {"one", "two"}, answers
        assert host.row("web")["pid"] == second
        host.ask("stop", name="web", wait_s=60)
        host.until("the holder has not kept the port", lambda: is_free(port))


def test_after_a_crash_the_earlier_version_finds_the_copy_that_serves(
    tmp_path: Path, earlier: str
) -> None:
    """It goes on with the change in its own way: that copy gets the stop signal before the next one
    starts.
    """
    root, port = Root(tmp_path / "root"), free_port()
    release(root, 0, "one", port, listen="", slow=0)
    with supervised(root, *OPTIONS) as host:
        first = host.load("t/web")["pid"]
        goes_on = begin_change(host, port, "")
        host.process.kill()
        host.process.wait()
        with supervised(root, *OPTIONS, stead=(earlier, *STEAD)) as host_before:
            host_before.until(
                "the first copy has stopped",
                lambda: "web: stopping" in host_before.log() and not procfs.is_alive(first),
            )
            assert (
                f"process {first} of t/web/1.0/20260101000000 was found running"
                in host_before.log()
            )
            goes_on.touch()
            assert host_before.until_again("web", first)["release"].startswith("t/web/1.1/")
            assert listeners(port) == 1
