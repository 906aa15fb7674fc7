"""Tests for the cache key that determines when a service's release must be prepared again."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from supervisor.base import clock
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.release import compute_cache_key
from tests.support.supervisor.real_supervisor import install_package


def test_cache_key_changes_with_the_spec_and_package_files(tmp_path: Path) -> None:
    root = Root(tmp_path)
    ident = install_package(root, "t/web/1.0/20260101000000")

    def package() -> InstalledPackage:
        return InstalledTree(root).get(ident)

    spec = ServiceSpec(ident=ident)
    before = compute_cache_key(package().path, spec)
    assert before == compute_cache_key(package().path, spec)
    assert before != compute_cache_key(package().path, replace(spec, limits={"pids": 5.0}))
    # Templates from a local directory (`config_from`) are never cached, so there is no key.
    assert compute_cache_key(package().path, replace(spec, config_from=str(tmp_path))) is None
    path = package().path
    for file, text in (
        ("hooks/run", "#!/bin/sh\n"),
        ("config/service.json", "{}"),
        ("default.toml", "a = 1\n"),
        ("service.toml", ""),
    ):
        (path / file).write_text(text)
        after = compute_cache_key(package().path, spec)
        assert after != before, file
        before = after
    (path / "hooks" / "init").write_text("#!/bin/sh\n")
    assert compute_cache_key(package().path, spec) != before
    assert compute_cache_key(package().path, spec, read_at=clock.wall() + 1) is not None
    # Data read before the last modification may be stale, so it is not cached.
    assert compute_cache_key(package().path, spec, read_at=clock.wall() - 1) is None
