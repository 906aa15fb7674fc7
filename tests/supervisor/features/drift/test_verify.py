"""Tests for `stead verify`, which finds and repairs manual changes (drift) to a service's files.

Exit code 12 means that drift remains.
"""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from hart.archive import extract
from hart.artifact import sign_bytes, sign_payload
from hart.file_list import files_list
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import host_target
from tests.support.supervisor.real_command import stead
from tests.support.supervisor.real_depot import KEY
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

pytestmark = pytest.mark.slow

WEB = "t/web/1.0/20260101000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    """A host with the test service, installed from a signed artifact that is in its cache."""
    build_root, root = Root(tmp_path / "bench"), Root(tmp_path / "root")
    ident = install_package(build_root, WEB, metafiles={"RELOCATABLE": "yes\n"})
    package = build_root.package(ident)
    (package / "FILES").write_bytes(sign_bytes(files_list(package, str(package)), KEY))
    root.artifacts.mkdir(parents=True)
    artifact = root.artifacts / ident.archive_name(str(host_target()))
    with (tmp_path / "payload").open("wb") as out:
        extract.pack(package, ident, out, mtime=1_700_000_000, level=0)
    sign_payload(tmp_path / "payload", artifact, KEY)
    cache = KeyCache(root.keys)
    cache.store(KEY.public)
    InstalledTree(root).install(artifact, cache.public)
    return root


def introduce_drift(root: Root) -> dict[str, Path]:
    """Tamper with a config file, a hook, a directory and the package.

    Return the service's paths.
    """
    service, package = root.service("web"), InstalledTree(root).root.pkgs / WEB
    (service / "config" / "service.json").write_text(
        '{"word": "by hand", "crash": true, "stubborn": false}'
    )
    (service / "hooks" / "run").chmod(0o777)
    shutil.rmtree(service / "static")
    (package / "service.py").write_text("raise SystemExit('by hand')")
    return {
        "config": service / "config" / "service.json",
        "run": service / "hooks" / "run",
        "static": service / "static",
    }


def test_drift_is_reported_and_repaired_without_restart(root: Root) -> None:
    package = root.pkgs / WEB / "service.py"
    original = package.read_text()
    with run_supervisor(root, "--verify-period=0") as host:
        pid = host.load("t/web")["pid"]
        clean_result = stead(root, "verify", "--json")
        assert (clean_result.returncode, json.loads(clean_result.stdout)["findings"]) == (0, []), (
            clean_result.stdout
        )
        paths = introduce_drift(root)
        report = stead(root, "verify", "--report-only", "--json")
        assert report.returncode == 12, report.stderr
        findings = {
            (row["kind"], row["path"]): row["because"]
            for row in json.loads(report.stdout)["findings"]
        }
        assert findings == {
            ("directory", "static"): "is missing",
            ("rendered file", "config/service.json"): "has different content",
            ("rendered file", "hooks/run"): "has mode 0777 instead of 0700",
            ("package", ""): "service.py does not match its signed checksum",
        }
        assert not paths["static"].exists(), "--report-only must not repair"
        result = stead(root, "verify", "web")
        assert (result.returncode, "4 repaired, 0 not" in result.stderr) == (0, True), (
            result.stdout + result.stderr
        )
        assert json.loads(paths["config"].read_text())["word"] == "first"
        assert paths["static"].stat().st_mode & 0o777 == 0o770
        assert paths["run"].stat().st_mode & 0o777 == 0o700
        assert package.read_text() == original
        assert stead(root, "verify").returncode == 0
        row = host.service_status("web")
        assert (row["pid"], row["restarts"], host.recorded_events("web")) == (
            pid,
            0,
            ["start first"],
        )
        why_output = stead(root, "why", "web").stdout
        assert "rendered file config/service.json: has different content: restored" in why_output
        assert stead(root, "verify", "nobody").returncode == 5  # Not found.


def test_drift_is_repaired_periodically(root: Root) -> None:
    """This also works after a new supervisor has adopted the service."""
    package = root.pkgs / WEB / "service.py"
    original = package.read_text()
    with run_supervisor(root, "--verify-period=1") as host:
        pid = host.load("t/web")["pid"]
        host.kill_supervisor()
        host.until_state("web", "ready")
        paths = introduce_drift(root)

        def is_repaired() -> bool:
            has_config = json.loads(paths["config"].read_text())["word"] == "first"
            has_mode = paths["run"].stat().st_mode & 0o777 == 0o700
            return (
                has_config
                and has_mode
                and paths["static"].is_dir()
                and package.read_text() == original
            )

        host.until("all drift is repaired", is_repaired)
        assert host.service_status("web")["pid"] == pid


def test_package_that_cannot_be_reinstalled_is_reported(root: Root) -> None:
    """Neither the cache nor the depot has the artifact. The service keeps running."""
    with run_supervisor(
        root, "--verify-period=0", env={"STEAD_DEPOT_URL": "http://127.0.0.1:1"}
    ) as host:
        pid = host.load("t/web")["pid"]
        shutil.rmtree(root.artifacts)
        (root.pkgs / WEB / "service.py").write_text("by hand")
        result = stead(root, "verify", "--json")
        (finding,) = json.loads(result.stdout)["findings"]
        assert (result.returncode, finding["outcome"]) == (12, "not repaired")
        assert "cannot reinstall the package" in finding["because"]
        # Without the public key, drift cannot be determined. That is noted, but is not a failure.
        (root.keys / f"{KEY.key}.pub").unlink()
        result = stead(root, "verify", "--json")
        (finding,) = json.loads(result.stdout)["findings"]
        assert (
            result.returncode,
            finding["outcome"],
            "cannot verify the package" in finding["because"],
        ) == (0, "noted", True)
        assert host.service_status("web")["pid"] == pid
