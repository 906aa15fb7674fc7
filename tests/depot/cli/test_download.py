"""Tests for `stead pkg download`, which saves packages and keys for offline installation."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from depot.cli.download import download
from depot.cli.install import install
from hart.keys.cache import KeyCache
from steadlib.errors import FormatError, NotFoundError, SteadError, TrustError, UsageError
from tests.support.depot.simulator import RELEASE, TARGET, Simulator, ident, key_of, make_package
from tests.support.errors import raises_error

APP, LIB, BASE = ident("acme/app"), ident("acme/lib"), ident("base/libc")


@pytest.fixture
def depot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Simulator]:
    """Serve acme/app, its dependencies acme/lib and base/libc, and both origins' keys.

    The local host does not trust either key yet.
    """
    with Simulator() as simulator:
        for name, needs in (("base/libc", ()), ("acme/lib", (BASE,)), ("acme/app", (LIB, BASE))):
            simulator.add(make_package(tmp_path / "made", name, needs=needs))
        for origin in ("acme", "base"):
            simulator.add_key(key_of(origin))
        monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
        monkeypatch.setenv("STEAD_DEPOT_URL", simulator.url)
        monkeypatch.delenv("STEAD_TOKEN", raising=False)
        yield simulator


def run(*args: object) -> list[dict[str, str]]:
    result = CliRunner().invoke(download, [*map(str, args), "--json"], catch_exceptions=False)
    rows: list[dict[str, str]] = json.loads(result.stdout)
    return rows


def test_downloaded_packages_install_offline(
    depot: Simulator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Dependencies are found next to the package file.

    The downloaded keys are trusted only if the user imports them or passes --cache-key-path.
    """
    download_dir = tmp_path / "air"
    rows = run("acme/app", "--download-directory", download_dir)
    assert {row["package"] for row in rows} == {str(APP), str(LIB), str(BASE)}
    assert sorted(path.name for path in (download_dir / "artifacts").iterdir()) == sorted(
        release.archive_name(TARGET) for release in (APP, LIB, BASE)
    )
    assert sorted(path.name for path in (download_dir / "keys").iterdir()) == [
        f"acme-{RELEASE}.pub",
        f"base-{RELEASE}.pub",
    ]
    assert not (tmp_path / "root").exists()

    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "elsewhere"))
    file = download_dir / "artifacts" / APP.archive_name(TARGET)
    with pytest.raises(TrustError, match="so packages signed with it cannot be installed"):
        CliRunner().invoke(install, [str(file), "--offline"], catch_exceptions=False)
    result = CliRunner().invoke(
        install,
        [str(file), "--offline", "--cache-key-path", str(download_dir / "keys"), "--json"],
        catch_exceptions=False,
    )
    # `new` lists the newly installed releases.
    assert json.loads(result.stdout)[0]["new"] == [str(BASE), str(LIB), str(APP)]


def test_corrupt_local_dependency_is_fetched_from_the_depot(
    depot: Simulator, tmp_path: Path
) -> None:
    """The corrupt file belongs to the user, so it is not deleted."""
    download_dir = tmp_path / "air"
    run("acme/app", "--download-directory", download_dir)
    damaged = download_dir / "artifacts" / LIB.archive_name(TARGET)
    damaged.chmod(0o644)
    damaged.write_bytes(damaged.read_bytes()[:-1] + b"!")
    args = [
        str(download_dir / "artifacts" / APP.archive_name(TARGET)),
        "--cache-key-path",
        str(download_dir / "keys"),
    ]
    with pytest.raises(TrustError):
        CliRunner().invoke(install, [*args, "--offline"], catch_exceptions=False)
    result = CliRunner().invoke(install, args, catch_exceptions=False)
    assert (result.exit_code, "skipping this file" in result.stderr) == (0, True)
    assert damaged.exists()


def test_existing_dependencies_are_not_downloaded_again(depot: Simulator, tmp_path: Path) -> None:
    run("acme/lib", "--download-directory", tmp_path / "air")
    before = len(depot.find_requests("/download"))
    run("acme/app", "--download-directory", tmp_path / "air")
    assert len(depot.find_requests("/download")) == before + 1


def test_keys_enter_the_host_key_cache_only_with_fetch_keys(
    depot: Simulator, tmp_path: Path
) -> None:
    """Without --download-directory, keys go to the host's cache, where they become trusted."""
    with raises_error("key_not_fetched", thing="public key acme-20260101000000"):
        run("acme/app")
    assert run("acme/app", "--fetch-keys")[0]["path"].startswith(
        str(tmp_path / "root/cache/artifacts")
    )
    assert len(KeyCache(tmp_path / "root/cache/keys").list()) == 2


def test_depot_cannot_substitute_a_key_that_the_host_already_has(
    depot: Simulator, tmp_path: Path
) -> None:
    """Otherwise the offline host would end up trusting the substituted key."""
    key_cache = KeyCache(tmp_path / "root/cache/keys")
    # Another seed gives a different key with the same name.
    key_cache.store(key_of("base", seed=1).public)
    with pytest.raises(TrustError):
        run("acme/app", "--download-directory", tmp_path / "air")


PACKAGE_LISTS = {
    "list": "\ufeffacme/app  # the application\r\n\r\n# nothing\r\nbase/libc\r\n",
    "list.toml": (
        f'format_version = 1\nfile_descriptor = "x"\n[[{TARGET}]]\nchannel = "stable"\n'
        'packages = ["acme/app"]\n'
        f'[[{TARGET}]]\nchannel = "next"\npackages = ["base/libc/1.0"]\n'
    ),
}


@pytest.mark.parametrize("name", PACKAGE_LISTS)
def test_package_list_is_read_from_a_text_or_toml_file(
    depot: Simulator, tmp_path: Path, name: str
) -> None:
    """Text files may have a BOM, CRLF and comments. The TOML format is Habitat's."""
    depot.promote(BASE, "next")
    (tmp_path / name).write_bytes(PACKAGE_LISTS[name].encode())
    # The download includes the two listed packages and the dependency acme/lib.
    assert len(run("--file", tmp_path / name, "--download-directory", tmp_path / "air")) == 3


INVALID_LISTS: dict[str, tuple[dict[str, str], type[SteadError]]] = {
    "nothing": ({}, UsageError),
    "no such file": ({"--file": "absent"}, NotFoundError),
    "an unknown target": (
        {"bad.toml": '[[pdp11-ultrix]]\nchannel = "stable"\npackages = ["acme/app"]\n'},
        FormatError,
    ),
    "no channel": ({"bad.toml": f'[[{TARGET}]]\npackages = ["acme/app"]\n'}, FormatError),
    "a package that is not a string": (
        {"bad.toml": f'[[{TARGET}]]\nchannel = "stable"\npackages = [1]\n'},
        FormatError,
    ),
    "no tables": ({"bad.toml": 'channel = "stable"\n'}, FormatError),
    "a later format": ({"bad.toml": "format_version = 2\n"}, FormatError),
}


@pytest.mark.parametrize("name", INVALID_LISTS)
def test_invalid_package_list_fails_before_any_request(
    depot: Simulator, tmp_path: Path, name: str
) -> None:
    files, error_type = INVALID_LISTS[name]
    args: list[Any] = []
    # A `.toml` key is a file to write and pass. Otherwise the value names a missing file.
    for key, text in files.items():
        if key.endswith(".toml"):
            (tmp_path / key).write_text(text)
        args += ["--file", tmp_path / (key if key.endswith(".toml") else text)]
    with pytest.raises(error_type):
        run(*args, "--download-directory", tmp_path / "air")
    assert depot.requests == []


def test_package_missing_from_the_channel_fails_unless_ignored(
    depot: Simulator, tmp_path: Path
) -> None:
    depot.demote(APP, "stable")
    with pytest.raises(NotFoundError) as caught:
        run("acme/app", "base/libc", "--download-directory", tmp_path / "air")
    # An error's `next` is the suggested next step.
    assert caught.value.next == "stead pkg download acme/app --channel unstable"
    # "Seeds" are the requested packages, as opposed to their dependencies.
    rows = run(
        "acme/app", "base/libc", "--ignore-missing-seeds", "--download-directory", tmp_path / "air"
    )
    assert [row["package"] for row in rows] == [str(BASE)]
