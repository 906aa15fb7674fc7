"""`stead pkg binlink`: links to the programs of an installed package."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from depot.cli.binlink import binlink
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError, StorageError
from tests.support.packages.building import ident, make_artifact, metadata, trust

WEB = ident("web")


@pytest.fixture
def links(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A directory for links, and a package with the programs `serve` and `check`."""
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    monkeypatch.delenv("HAB_BINLINK_DIR", raising=False)
    files = {"bin/serve": b"#!/bin/sh\n", "bin/check": b"#!/bin/sh\n", "bin/data/x": b""}
    made = make_artifact(tmp_path, metadata(WEB, [], path=(f"/hab/pkgs/{WEB}/bin",)), files)
    InstalledTree(Root(tmp_path / "root")).install(made, trust)
    return tmp_path / "links"


def run(*args: object) -> Result:
    return CliRunner().invoke(binlink, [*map(str, args)])


def test_all_programs_or_one_are_linked(links: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Into --dest, or where Habitat's variable says."""
    assert run("acme/web", "serve", "--dest", links).exit_code == 0
    assert [path.name for path in links.iterdir()] == ["serve"]
    monkeypatch.setenv("HAB_BINLINK_DIR", str(links))
    done = run("acme/web", "--json")
    assert {Path(row["path"]).name: row["state"] for row in json.loads(done.stdout)} == {
        "serve": "already there",
        "check": "made",
    }
    assert (links / "check").resolve() == links.parent / f"root/pkgs/{WEB}/bin/check"


def test_a_link_that_leads_elsewhere_needs_force(links: Path) -> None:
    """It may be of another package, on purpose; that is a warning, as with hab."""
    links.mkdir()
    (links / "serve").symlink_to("/bin/true")
    done = run("acme/web", "-d", links)
    assert (done.exit_code, "see --force" in done.stderr) == (0, True)
    assert (links / "serve").readlink() == Path("/bin/true")
    assert run("acme/web", "-d", links, "--force").exit_code == 0
    assert (links / "serve").resolve().name == "serve"


def test_a_file_in_the_way_is_an_error(links: Path) -> None:
    """A script must not believe that the program is linked; the others are."""
    links.mkdir()
    (links / "serve").write_text("mine")
    done = run("acme/web", "-d", links, "--force")
    assert isinstance(done.exception, ConflictError)
    assert "links/serve: a file already exists at this path" in str(done.exception)
    assert (links / "serve").read_text() == "mine"
    assert (links / "check").is_symlink()


def test_what_is_not_there_is_named(links: Path) -> None:
    """The package, or the program, with those that there are."""
    assert isinstance(run("acme/db").exception, NotFoundError)
    done = run("acme/web", "start", "--dest", links)
    assert "available programs: check, serve" in str(done.exception)
    assert not links.exists()


def test_a_directory_of_root_says_what_helps(links: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """/bin is the default."""

    def refused(*_: object) -> None:
        raise PermissionError(13, "Permission denied", "/bin")

    monkeypatch.setattr("depot.client.binlink.os.symlink", refused)
    error = run("acme/web", "--dest", links).exception
    assert isinstance(error, StorageError)
    assert "--dest DIR" in error.next
