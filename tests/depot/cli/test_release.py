"""An end-to-end test of the commands that manage releases and channels in a real depot."""

from __future__ import annotations

import json
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from tests.support import forked
from tests.support.depot.artifacts import KEY, RELEASE, artifact, ident
from tests.support.depot.process import create_depot_token, run_depot_process

pytestmark = pytest.mark.slow
Run = Callable[..., Any]


def publish(base: Path, run: Run) -> None:
    """Upload acme/web 1.0 and 1.10, and promote 1.0 to `stable`."""
    (base / "key.pub").write_text(KEY.public.text())
    (base / "root/cache/keys").mkdir(parents=True)
    (base / f"root/cache/keys/{KEY.key}.pub").write_text(KEY.public.text())
    run("origin", "create", "acme")
    run("origin", "key", "upload", "--pubfile", str(base / "key.pub"))
    for version, options in (("1.0", ["--channel", "stable"]), ("1.10", [])):
        package = artifact(base / "w", ident(version=version), relocatable=True)
        file = base / package.ident.archive_name(package.target)
        file.write_bytes(package.data)
        run("pkg", "upload", str(file), *options)


def test_releases_are_listed_yanked_deprecated_hidden_and_deleted(tmp_path: Path) -> None:
    """The test also reverts a bulk promotion."""
    data, old, new = tmp_path / "depot", f"acme/web/1.0/{RELEASE}", f"acme/web/1.10/{RELEASE}"
    with run_depot_process(data) as server:
        clean_env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        env = clean_env | {
            "STEAD_ROOT": str(tmp_path / "root"),
            "STEAD_DEPOT_URL": server.url,
            "STEAD_TOKEN": create_depot_token(data),
        }

        def run(*args: str, code: int = 0, anonymous: bool = False) -> Any:
            """Run `stead`, expecting the exit code `code`.

            Return its parsed JSON output or stderr.
            """
            result = forked.stead(*args, env=env | ({"STEAD_TOKEN": ""} if anonymous else {}))
            assert result.returncode == code, result.stderr
            return json.loads(result.stdout) if "--json" in args and not code else result.stderr

        def list_releases(**options: bool) -> list[str]:
            return [
                row["package"] for row in run("pkg", "releases", "acme/web", "--json", **options)
            ]

        publish(tmp_path, run)
        assert list_releases() == [new, old]
        assert [row["package"] for row in run("pkg", "search", "web", "--releases", "--json")] == [
            old,
            new,
        ]
        assert run("pkg", "search", "web", "--json") == [
            {"package": "acme/web", "newest": f"1.10/{RELEASE}"}
        ]
        # Deprecation and yanking (withdrawing a release) cause warnings during installation.
        assert "in favor of acme/site" in run(
            "pkg", "deprecate", "acme/web", "acme/site", "--reason", "renamed"
        )
        run("pkg", "yank", new, "--reason", "loses data")
        assert "acme/web is deprecated: renamed; use acme/site instead" in run(
            "pkg", "install", "acme/web", "--channel", "unstable"
        )
        assert f"{new} was yanked: loses data" in run("pkg", "install", new)
        run("pkg", "yank", new, "--undo")

        # Anonymous users cannot see a private package. Exit code 5 means "not found".
        run("pkg", "visibility", "acme/web", "private")
        assert "you do not have access to it" in run(
            "pkg", "releases", "acme/web", code=5, anonymous=True
        )
        run("pkg", "visibility", old, "public")
        assert (list_releases(anonymous=True), list_releases()) == ([old], [new, old])

        assert (
            run("pkg", "visibility", "acme", "private", "--json")["default_package_visibility"]
            == "private"
        )
        # The bulk promotion adds the new release, which blocks its deletion until the revert.
        run("channel", "promote", "acme", "unstable", "stable")
        assert [row["added"] for row in run("channel", "history", "acme", "stable", "--json")] == [
            [new],
            [old],
        ]
        # Exit code 3 means "invalid input".
        assert "is in channel stable" in run("pkg", "delete", new, code=3)
        assert run("channel", "revert", "acme", "stable", "--json")["removed"] == [new]
        run("pkg", "delete", new)
        assert list_releases() == [old]
