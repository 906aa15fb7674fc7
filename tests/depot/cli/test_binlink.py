"""Tests for `stead pkg binlink`, which creates symlinks to an installed package's programs."""

from __future__ import annotations

import json
import subprocess
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from depot.cli.binlink import binlink
from depot.client.binlink import LinkState, remove_links
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError, StorageError
from tests.support.packages.building import ident, make_artifact, metadata, trust

WEB = ident("web")


@pytest.fixture
def link_dir(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Install a package with the programs `serve` and `check`, and return a path for links."""
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    monkeypatch.delenv("HAB_BINLINK_DIR", raising=False)
    files = {"bin/serve": b"#!/bin/sh\n", "bin/check": b"#!/bin/sh\n", "bin/data/x": b""}
    artifact = make_artifact(tmp_path, metadata(WEB, [], path=(f"/hab/pkgs/{WEB}/bin",)), files)
    InstalledTree(Root(tmp_path / "root")).install(artifact, trust)
    return tmp_path / "links"


def run(*args: object) -> Result:
    return CliRunner().invoke(binlink, [*map(str, args)])


def test_links_one_program_or_all_programs(link_dir: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The destination comes from --dest or from HAB_BINLINK_DIR."""
    assert run("acme/web", "serve", "--dest", link_dir).exit_code == 0
    assert [path.name for path in link_dir.iterdir()] == ["serve"]
    monkeypatch.setenv("HAB_BINLINK_DIR", str(link_dir))
    result = run("acme/web", "--json")
    assert {Path(row["path"]).name: row["state"] for row in json.loads(result.stdout)} == {
        "serve": "already there",
        "check": "made",
    }
    assert (link_dir / "check").resolve() == link_dir.parent / f"root/pkgs/{WEB}/bin/check"


def test_replacing_an_existing_symlink_requires_force(link_dir: Path) -> None:
    """The link may deliberately point to another package, so Stead only warns, as `hab` does."""
    link_dir.mkdir()
    (link_dir / "serve").symlink_to("/bin/true")
    result = run("acme/web", "-d", link_dir)
    assert (result.exit_code, "see --force" in result.stderr) == (0, True)
    assert (link_dir / "serve").readlink() == Path("/bin/true")
    assert run("acme/web", "-d", link_dir, "--force").exit_code == 0
    assert (link_dir / "serve").resolve().name == "serve"


def test_regular_file_at_the_link_path_is_an_error(link_dir: Path) -> None:
    """The command fails so that scripts notice, but it still links the other programs."""
    link_dir.mkdir()
    (link_dir / "serve").write_text("mine")
    result = run("acme/web", "-d", link_dir, "--force")
    assert isinstance(result.exception, ConflictError)
    assert "links/serve: a file already exists at this path" in str(result.exception)
    assert (link_dir / "serve").read_text() == "mine"
    assert (link_dir / "check").is_symlink()


def test_missing_package_or_program_is_reported(link_dir: Path) -> None:
    assert isinstance(run("acme/db").exception, NotFoundError)
    result = run("acme/web", "start", "--dest", link_dir)
    assert "available programs: check, serve" in str(result.exception)
    assert not link_dir.exists()


def test_permission_error_suggests_the_dest_option(
    link_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The default destination is /bin, which only root can write to."""

    def deny_symlink(*_: object) -> None:
        raise PermissionError(13, "Permission denied", "/bin")

    monkeypatch.setattr("depot.client.binlink.os.symlink", deny_symlink)
    error = run("acme/web", "--dest", link_dir).exception
    assert isinstance(error, StorageError)
    # An error's `next` is the suggested next step.
    assert "--dest DIR" in error.next


def test_launcher_applies_the_environment_and_goes_with_its_link(link_dir: Path) -> None:
    tree = InstalledTree(Root(link_dir.parent / "root"))
    packages = []
    for name in ("old", "new"):
        path = (f"/hab/pkgs/{ident(name)}/bin",)
        meta = metadata(ident(name), path=path, runtime_environment={"WHO": name})
        files = dict.fromkeys(("bin/greet", "bin/sh"), b'#!/bin/sh\necho "$WHO $1"\n')
        packages.append(tree.install(make_artifact(link_dir.parent, meta, files), trust))
    link_dir.mkdir()
    link = link_dir / "greet"
    link.symlink_to(packages[0].path / "bin/greet")  # Earlier versions created plain links.
    for arguments, state, who in (
        (["acme/old"], LinkState.CREATED, "old"),
        (["acme/old"], LinkState.UNCHANGED, "old"),
        (["acme/new"], LinkState.OTHER, "old"),
        (["acme/new", "--force"], LinkState.CREATED, "new"),
    ):
        assert json.loads(run(*arguments, "-d", link_dir, "--json").stdout)[0]["state"] == state
        assert subprocess.check_output([link, "a  b"], text=True) == f"{who} a  b\n"
    assert (link_dir / "sh").readlink() == packages[1].path / "bin/sh"
    tree.uninstall(packages[1].ident)
    remove_links(link_dir, [packages[1].path])
    assert list(link_dir.iterdir()) == []
