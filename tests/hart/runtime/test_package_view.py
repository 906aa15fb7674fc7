"""Tests for the `pkg` variable that is available in templates."""

from pathlib import Path

from hart.ident import Ident
from hart.metafiles import Metadata
from hart.runtime.package_view import PackageView, build_pkg_context
from hart.target import host_target

APP = Ident("acme", "app", "1.0", "20260101000000")
SSL = Ident("base", "ssl", "3.0", "20260101000002")
LIBC = Ident("base", "libc", "2.36", "20260101000001")


def test_pkg_context_has_paths_user_and_dependencies() -> None:
    """As in Habitat, dependencies are objects and exposed ports are strings."""
    meta = Metadata(
        ident=APP,
        target=host_target(),
        deps=(SSL,),
        tdeps=(SSL, LIBC),
        exposes=(80,),
        exports={"port": "http.port"},
    )
    pkg = build_pkg_context(
        PackageView(
            metadata=meta,
            path=Path("/r/p"),
            svc_path=Path("/r/svc/app"),
            user="u",
            group="g",
            env={"X": "1"},
        )
    )
    assert (pkg["ident"], pkg["svc_config_install_path"], pkg["svc_user"]) == (
        str(APP),
        "/r/svc/app/config_install",
        "u",
    )
    assert [dependency["name"] for dependency in pkg["deps"]] == ["ssl", "libc"], (
        "transitive dependencies must be included, as in Habitat"
    )
    assert pkg["deps"][1] == {
        "origin": "base",
        "name": "libc",
        "version": "2.36",
        "release": "20260101000001",
    }
    assert (pkg["exposes"], pkg["exports"], pkg["env"]) == (
        ["80"],
        {"port": "http.port"},
        {"X": "1"},
    )
