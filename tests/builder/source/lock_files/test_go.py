"""Tests for fetching and verifying the modules in a go.sum."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from builder.source.lock_files.go import find_manifests, inputs
from steadlib.errors import NotFoundError, TrustError
from tests.support.builder.package_managers import FETCH_CONTEXT
from tests.support.builder.workshop import RELEASE, Workshop

needs_go = pytest.mark.skipif(shutil.which("go") is None, reason="go is not installed")
PLAN = """
    [package]
    name = "shop"
    version = "1"
    [[source]]
    folder = "."
    [[source]]
    lock = "go.sum"
    [steps]
    build = 'go {command}'
    install = 'cp shop "$out/"'
    """
GO_MOD = "module example.com/shop\n\ngo 1.21\n\nrequire github.com/pkg/errors v0.9.1\n"
GO_SUM = """\
github.com/pkg/errors v0.9.1 h1:FEBLx1zS214owpjy7qsBeixbURkuhQAwrK5UwLGTwt4=
github.com/pkg/errors v0.9.1/go.mod h1:bwawxfHBFNV+L2hUp1rHADufV3IMtnDRdf1r5NINEl0=
"""
MAIN = (
    'package main\n\nimport "github.com/pkg/errors"\n\n'
    'func main() { println(errors.New("sold out").Error()) }\n'
)


def write_application(workshop: Workshop, command: str) -> Path:
    folder = workshop.plan(PLAN.format(command=command), main_go=MAIN)
    (folder / "main_go").rename(folder / "main.go")
    (folder / "go.mod").write_text(GO_MOD)
    (folder / "go.sum").write_text(GO_SUM)
    return folder


@needs_go
@pytest.mark.network
def test_go_finds_the_modules_without_a_network(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    # `go list` is faster than a build, which would compile the standard library.
    folder = write_application(workshop, "list -deps ./... >shop")
    built = workshop.build(folder, environ=dict(os.environ))
    assert "github.com/pkg/errors" in (workshop.install(built).path / "shop").read_text().split()
    assert (folder / "go.sum").read_text() == GO_SUM
    (folder / "go.sum").write_text(GO_SUM.replace("FEBLx1", "FEBLx2"))
    with pytest.raises(TrustError, match="checksum mismatch"):
        workshop.build(folder, environ=dict(os.environ), release=str(int(RELEASE) + 1))


@needs_go
@pytest.mark.network
def test_a_program_is_built_from_the_modules(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    built = workshop.build(write_application(workshop, "build -o shop ."), environ=dict(os.environ))
    program = (workshop.install(built).path / "shop").read_bytes()
    assert str(tmp_path).encode() not in program  # The binary must not depend on the build path.


def test_a_workspace_depends_on_all_its_modules(tmp_path: Path) -> None:
    """Replacement modules outside the directory are inputs, but commented-out modules are not."""
    texts = {
        "app/go.work": "go 1.21\n\nuse (\n\t.\n\t./web // not ./old\n)\n",
        "app/go.mod": "module a\n",
        "app/web/go.mod": "module a/web\n\nreplace example.com/shared => ../../shared\n",
        "app/web/go.sum": "",
        "app/old/go.mod": "module old\n",
        "shared/go.mod": "module example.com/shared\n",
    }
    for name, text in texts.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    manifests = {str(path.relative_to(tmp_path)) for path in find_manifests(tmp_path / "app")}
    assert manifests == set(texts) - {"app/old/go.mod"}
    before = inputs(tmp_path / "app/go.work", FETCH_CONTEXT)
    (tmp_path / "shared/go.mod").write_text(
        "module example.com/shared\n\nrequire github.com/pkg/errors v0.9.1\n"
    )
    assert inputs(tmp_path / "app/go.work", FETCH_CONTEXT) != before


def test_go_sum_needs_its_go_mod(tmp_path: Path) -> None:
    (tmp_path / "go.sum").write_text(GO_SUM)
    with pytest.raises(NotFoundError, match=r"go\.mod"):
        find_manifests(tmp_path)
