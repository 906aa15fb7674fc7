"""Stead uses the user's Compose if it is recent enough, and otherwise the pinned one."""

import os
from pathlib import Path

import pytest

from builder.conda import download, solve, tools
from builder.conda.core.environment import LockedPackage
from builder.detect.docker_and_procfile.compose_program import (
    PINNED,
    RejectedError,
    find_program,
    read_model,
)
from builder.source.cache import sha256_of
from builder.source.scheme import FetchContext
from hart.target import Target
from steadlib.errors import UnavailableError


@pytest.fixture
def context(tmp_path, monkeypatch) -> FetchContext:
    """Return the context of a machine without Compose, whose mirror refuses connections."""
    monkeypatch.setattr(f"{find_program.__module__}.PLUGIN_DIRS", ())
    environ = {
        "HOME": str(tmp_path),
        "PATH": str(tmp_path / "bin"),
        "CONDA_CHANNEL_ALIAS": "http://127.0.0.1:1",
    }
    return FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ=environ)


@pytest.mark.parametrize("directory", ["bin", ".docker/cli-plugins"])
def test_the_users_program_is_preferred(directory, context, compose_program) -> None:
    link = context.plan_dir / directory / "docker-compose"
    link.parent.mkdir(parents=True)
    link.symlink_to(compose_program)
    assert find_program(context) == link


@pytest.mark.parametrize("script", ["exit 1", "echo 'services: {}'", "echo '{\"services\": {}}'"])
def test_an_old_program_is_replaced_by_the_pinned_one(script, context, monkeypatch) -> None:
    old = context.plan_dir / "bin/docker-compose"
    old.parent.mkdir()
    old.write_text(f"#!/bin/sh\n{script}\n")
    old.chmod(0o755)
    monkeypatch.setattr(f"{find_program.__module__}.provide_program", lambda *_: Path("pinned"))
    assert find_program(context) == Path("pinned")


@pytest.mark.slow
def test_a_program_that_cannot_be_obtained_is_an_error(context) -> None:
    with pytest.raises(UnavailableError) as caught:
        find_program(context)
    assert "Docker Compose" in caught.value.thing
    assert "CONDA_CHANNEL_ALIAS" in caught.value.next


@pytest.mark.slow
def test_a_mac_gets_the_same_version_and_keeps_it(context, compose_program, monkeypatch) -> None:
    """The package for this machine stands in for the one that the index names."""
    files = filter(Path.is_file, (compose_program.parent / "cache").rglob("*"))
    package = next(path for path in files if path.read_bytes().startswith(b"PK"))
    requests = []

    def find_newest(spec, subdir, _context) -> LockedPackage:
        requests.append((spec, subdir))
        return LockedPackage(f"{subdir}/docker-compose-1-0.conda", sha256_of(package), "")

    monkeypatch.setattr(tools, "host_target", lambda: Target.AARCH64_DARWIN)
    monkeypatch.setattr(download, "download_package", lambda *_: package)
    monkeypatch.setattr(solve, "find_newest", find_newest)
    assert find_program(context) == find_program(context)
    assert requests == [(f"docker-compose =={PINNED.version}", "osx-arm64")]
    assert read_model({"a.yml": "services: {a: {image: a}}"}, ["a.yml"], context)["services"]


@pytest.mark.parametrize("path", ["https://127.0.0.1:1/a.git", "oci://127.0.0.1:1/a"])
@pytest.mark.usefixtures("compose_program")
def test_compose_itself_refuses_remote_files(path, tmp_path) -> None:
    context = FetchContext(plan_dir=tmp_path, cache=tmp_path, environ=os.environ)
    with pytest.raises(RejectedError, match="COMPOSE_EXPERIMENTAL"):
        read_model({"a.yml": f"include: ['{path}']"}, ["a.yml"], context)
