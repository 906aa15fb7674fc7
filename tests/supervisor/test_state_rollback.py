"""A service that fails with another release or other settings returns to the last good state of its
host, however they were started.
"""

from __future__ import annotations

from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from threading import Thread

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.errors import ServiceError
from tests.support.supervisor.operator import Operator
from tests.support.supervisor.real_supervisor import RUN, Supervised, lay_package, supervised
from tests.support.supervisor.simulated_supervisor import Simulated, simulated

GOOD, BAD, WORSE = (f"t/web/1.{number}/2026010{number + 1}000000" for number in range(3))
CRASHES = {"hooks/run": "#!/bin/sh\necho 'no module named flask' >&2\nexit 9\n"}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Simulated]:
    """A supervisor whose service `web` runs the first release."""
    root = Root(tmp_path / "root")
    lay_package(root, GOOD)
    with simulated(root, in_ring=True) as found:
        found.load("t/web")
        yield found


@pytest.fixture
def real(tmp_path: Path) -> Iterator[Supervised]:
    """The same with real processes."""
    root = Root(tmp_path / "root")
    lay_package(root, GOOD)
    with supervised(root) as found:
        found.load("t/web")
        yield found


def is_back(host: Operator) -> bool:
    row = host.row("web")
    return (row["release"], row["ready"]) == (GOOD, True)


@pytest.mark.parametrize("strategy", ["none", "at-once"])
@pytest.mark.parametrize("ident", ["t/web", BAD])
def test_a_loaded_release_that_fails_is_rolled_back(
    host: Simulated, strategy: str, ident: str
) -> None:
    """The command says so, and the good one serves when it returns."""
    host.load("t/web", force=True, strategy=strategy)
    lay_package(host.root, BAD, files=CRASHES)
    with pytest.raises(ServiceError, match="rolled back") as caught:
        host.load(ident, force=True)
    assert BAD in str(caught.value)
    assert "exited with code 9" in str(caught.value)
    assert is_back(host)
    assert host.ask("present")["services"]["web"].splitlines()[0] == 'ident = "t/web"'


def test_a_release_that_fails_later_is_rolled_back_by_the_next_supervisor(host: Simulated) -> None:
    """It was ready, so the command has succeeded. The trial is not over, though the supervisor was
    killed.
    """
    lay_package(host.root, BAD)
    assert host.load("t/web", force=True)["release"] == BAD
    host.kill_supervisor()
    lay_package(host.root, BAD, files=CRASHES)
    host.exit("web", code=9)
    host.until("the first release serves again", lambda: is_back(host))


def test_two_bad_releases_in_a_row_lead_back_to_the_good_one(host: Simulated) -> None:
    """The second one served for a moment, when the third replaced it."""
    host.until(
        "it has proved itself",
        lambda: "steady_release" in (host.settings.records_dir / "web.toml").read_text(),
    )
    lay_package(
        host.root,
        BAD,
        files={"hooks/run": "#!/bin/sh\nsleep 2\nkill -KILL $$\n", "service.toml": ""},
    )
    assert host.load("t/web", force=True)["release"] == BAD
    lay_package(host.root, WORSE, files=CRASHES)
    host.load("t/web", force=True, wait_s=0)
    host.until("the first release serves again", lambda: is_back(host))
    assert host.notes("web")[-1] == "start first"


def test_an_edited_spec_file_that_fails_is_replaced_by_the_last_good_one(host: Simulated) -> None:
    """The failed text stays beside it, and is not tried again when a program writes it once
    more.
    """
    lay_package(host.root, BAD, files=CRASHES)
    spec = host.settings.specs_dir / "web.spec"
    good = spec.read_text()
    bad = good.replace('ident = "t/web"', f'ident = "{BAD}"')
    spec.write_text(bad)
    host.until("its former text is back", lambda: spec.read_text() == good and is_back(host))
    assert spec.with_suffix(".spec.failed").read_text() == bad
    starts = host.notes("web").count("start first")
    spec.write_text(bad)
    host.until(
        "it says why it is ignored",
        lambda: "previously failed with these settings" in str(host.row("web")["spec_error"]),
    )
    assert (host.notes("web").count("start first"), is_back(host)) == (starts, True)


@pytest.mark.slow
def test_settings_that_the_service_cannot_run_with_are_taken_back(real: Supervised) -> None:
    """The release stays. Settings that do not decide how the process runs stay, too."""
    lay_package(
        real.root,
        GOOD,
        files={"hooks/run": RUN.replace("exec ", 'test "$(ulimit -n)" -ge 64 || exit 9\nexec ', 1)},
    )
    with pytest.raises(ServiceError, match="rolled back"):
        real.load("t/web", force=True, limits=["nofile=32"], channel="dev")
    assert is_back(real)
    text = real.ask("present")["services"]["web"]
    assert ("nofile" in text, 'channel = "dev"' in text) == (False, True)


def test_a_service_of_a_bundle_and_one_of_a_document_are_rolled_back(host: Simulated) -> None:
    """`stead apply` and a new version of the bundle bring releases, too."""
    lay_package(host.root, BAD, files=CRASHES)
    document = host.ask("present")["services"]["web"].replace('ident = "t/web"', f'ident = "{BAD}"')
    with pytest.raises(ServiceError, match="rolled back"):
        host.ask("load", spec=document, wait_s=20)
    host.ask("unload", name="web")
    for number, release in enumerate((GOOD, BAD)):
        bundle = {"bundle.toml": f'[service.web]\nident = "{release}"\n'}
        lay_package(
            host.root,
            f"t/shop/1.0/2026010{number + 1}000000",
            files={"hooks/run": "", "service.toml": ""},
            metafiles=bundle,
        )
        if release == GOOD:
            host.load("t/shop")
    with pytest.raises(ServiceError, match="rolled back"):
        host.load("t/shop", force=True)
    assert is_back(host)


def test_after_a_rollout_the_release_that_it_brought_is_the_good_one(host: Simulated) -> None:
    """It was started by `deploy start`, and the next one by `svc load`."""
    lay_package(host.root, BAD)
    host.ask(
        "deploy start",
        group="web.default",
        release=BAD,
        policy={"min_healthy_time": "1s"},
        wait_s=30,
    )
    lay_package(host.root, WORSE, files=CRASHES)
    with pytest.raises(ServiceError, match=f"rolled back to {BAD}"):
        host.load("t/web", force=True)


def test_a_service_that_keeps_its_release_says_how_to_start_the_newer_one(host: Simulated) -> None:
    """With rollouts no host moves alone."""
    lay_package(host.root, BAD)
    assert host.load("t/web", force=True, strategy="rolling")["release"] == GOOD
    assert (
        host.said[-1]
        == f"{BAD} is also installed; to start it: stead rollout start web.default --release {BAD}"
    )


def test_without_a_good_release_the_message_names_the_command_for_another(tmp_path: Path) -> None:
    """With the whole ident."""
    root = Root(tmp_path / "root")
    lay_package(root, GOOD)
    lay_package(root, BAD, files=CRASHES)
    with (
        simulated(root, in_ring=True) as host,
        pytest.raises(ServiceError, match="exited with code 9") as caught,
    ):
        host.load("t/web")
    assert f"stead svc load {GOOD} --force" in (caught.value.next or "")


def test_a_service_runs_until_the_release_of_an_edited_spec_is_there(host: Simulated) -> None:
    spec, pid = host.settings.specs_dir / "web.spec", host.row("web")["pid"]
    spec.write_text(
        f'bldr_url = "http://127.0.0.1:1"\n{spec.read_text()}'.replace('"t/web"', f'"{BAD}"')
    )
    host.until(
        "it says what it waits for",
        lambda: f"until {BAD} is installed" in host.row("web")["because"],
    )
    assert (host.row("web")["pid"], host.row("web")["ready"]) == (pid, True)
    lay_package(host.root, BAD)
    host.until(
        "the next release serves",
        lambda: (host.row("web")["release"], host.row("web")["ready"]) == (BAD, True),
    )


class Rejecting(BaseHTTPRequestHandler):
    """A depot, or a proxy in front of it, that demands another token."""

    def do_GET(self) -> None:
        self.send_error(401)

    def log_message(self, *_: object) -> None: ...


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rejects", "said"), [(False, "no depot is listening"), (True, "requires a token")]
)
def test_edited_settings_wait_for_a_depot_that_gives_nothing(
    real: Supervised, rejects: bool, said: str
) -> None:
    """That says nothing about them: they are used when the missing release is there again."""
    spec, package = real.settings.specs_dir / "web.spec", real.root.package(Ident.parse_full(GOOD))
    with HTTPServer(("127.0.0.1", 0), Rejecting, bind_and_activate=False) as depot:
        depot.server_bind()
        if rejects:
            depot.server_activate()
            Thread(target=depot.serve_forever, daemon=True).start()
        edited = (
            f'bldr_url = "http://127.0.0.1:{depot.server_port}"\n{spec.read_text()}\n[limits]\n'
            "nofile = 99\n"
        )
        package.rename(package.with_name("away"))
        spec.write_text(edited)
        real.until("it says what it waits for", lambda: said in str(real.row("web")))
        package.with_name("away").rename(package)
        real.until("it serves again", lambda: is_back(real))
        if rejects:
            depot.shutdown()
    assert spec.read_text() == edited
    assert not spec.with_suffix(".spec.failed").exists()
