"""Tests that each sample in `applications/` becomes a healthy service with a generated plan."""

from __future__ import annotations

import json
import os
import shutil
from contextlib import AbstractContextManager, nullcontext
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from tests.support.builder.application_commands import APPLICATIONS, run
from tests.support.builder.shared_caches import share_compiler_caches
from tests.support.network_isolation import Isolation
from tests.support.supervisor.real_supervisor import run_supervisor

REQUIRED_PROGRAMS = {  # application → the programs that build and run it
    "static": (),
    "script": (),
    "make": ("make", "cc"),
    "cmake": ("cmake", "cc"),
    "autotools": ("autoreconf", "make", "cc"),
    "node-plain": ("node",),
    "php": ("php",),
    "ruby": ("ruby",),
}
COMPILED = {"go": ("go",), "rust": ("cargo",)}
WITH_PACKAGES = {"flask": (), "fastapi": (), "express": ("npm",)}


def fetch_status(name: str, path: str) -> int:
    """Return the HTTP status of a request to the application's default port."""
    try:
        with urlopen(
            f"http://127.0.0.1:{8000 if name == 'php' else 8080}/{path}", timeout=10
        ) as response:
            return int(response.status)
    except HTTPError as error:
        with error:
            return error.code


def assert_becomes_healthy(
    name: str,
    needs: tuple[str, ...],
    base: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    network_context: AbstractContextManager[None] | None = None,
) -> None:
    """Generate, check and build a plan, and then run the service inside `network_context`."""
    if missing := [program for program in needs if shutil.which(program) is None]:
        pytest.skip(f"{', '.join(missing)} not found on PATH")
    root = Root(base / "root")
    for variable in [name for name in os.environ if name.startswith(("STEAD_", "HAB_"))]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("STEAD_ROOT", str(root.path))
    monkeypatch.setenv("STEAD_ORIGIN", "acme")
    monkeypatch.setenv("STEAD_PACKAGE_FORMAT", "stead")
    keys = KeyCache(root.path / "cache/keys")
    keys.path.mkdir(parents=True, mode=0o700)
    keys.store_pair(generate_signing_pair("acme", "20260101000000"))
    if name == "go":
        share_compiler_caches(root)
    shutil.copytree(APPLICATIONS / name, base / name)
    monkeypatch.chdir(base / name)
    document_root = {"static": ".", "php": "public"}.get(name)
    if document_root is not None:  # The web server must not serve hidden files.
        for file in (".hidden", "css/.hidden", ".well-known/there"):
            (base / name / document_root / file).parent.mkdir(exist_ok=True)
            (base / name / document_root / file).write_text("x")
    run("plan_init", "--host-runtime")
    assert json.loads(run("plan_check", "--json"))["findings"] == []
    built = json.loads(run("build", "--json"))
    package = InstalledTree(root).install(Path(built["artifact"]), keys.public)
    service = package.ident.name  # An application that is named after its runtime gets a suffix.
    with network_context or nullcontext(), run_supervisor(root, "--own-user") as host:
        host.load(f"acme/{service}", wait_s=60)
        host.until(
            f"{name} is healthy", lambda: host.service_status(service)["health"] == "healthy"
        )
        if document_root is not None:
            assert [
                fetch_status(name, file)
                for file in ("", ".hidden", "css/.hidden", "css/%2ehidden", ".well-known/there")
            ] == [
                200,
                *[404] * 3,
                200,
            ]
        # The counter starts from the packaged value, 7, and is updated in the data directory.
        if name == "php":
            assert (
                json.loads((root.service(service) / "data/data/visits.json").read_text())["count"]
                > 7
            )


@pytest.mark.slow
@pytest.mark.parametrize("name", REQUIRED_PROGRAMS)
def test_an_application_becomes_a_healthy_service(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """These applications have no third-party dependencies."""
    assert_becomes_healthy(name, REQUIRED_PROGRAMS[name], tmp_path, monkeypatch)


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", COMPILED)
def test_a_compiled_application_becomes_a_healthy_service(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert_becomes_healthy(name, COMPILED[name], tmp_path, monkeypatch)


@pytest.mark.slow
@pytest.mark.network
@pytest.mark.parametrize("name", WITH_PACKAGES)
def test_an_application_with_packages_becomes_a_healthy_service(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, isolation: Isolation
) -> None:
    """The build uses the package index, but the service runs without network access."""
    assert_becomes_healthy(
        name, WITH_PACKAGES[name], tmp_path, monkeypatch, network_context=isolation.entered()
    )


@pytest.mark.slow
@pytest.mark.network
@pytest.mark.timeout(600)
def test_a_maven_project_becomes_a_healthy_service(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, isolation: Isolation
) -> None:
    """Maven builds it once to find out what it needs, then without a network."""
    assert_becomes_healthy(
        "java", ("mvn", "java"), tmp_path, monkeypatch, network_context=isolation.entered()
    )
