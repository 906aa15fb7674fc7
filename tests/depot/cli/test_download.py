"""`stead pkg download`: packages, what they need, and keys in a directory, and installing from it
without a depot.
"""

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

APP, LIB, BASE = ident("acme/app"), ident("acme/lib"), ident("base/libc")


@pytest.fixture
def depot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Simulator]:
    """acme/app ← acme/lib ← base/libc, and the two origins' keys; this host knows neither."""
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
    done = CliRunner().invoke(download, [*map(str, args), "--json"], catch_exceptions=False)
    found: list[dict[str, str]] = json.loads(done.stdout)
    return found


def test_what_was_downloaded_installs_on_a_host_without_a_depot(
    depot: Simulator, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The file is named, its needs lie beside it; the keys are trusted only when they are imported
    or named.
    """
    air = tmp_path / "air"
    rows = run("acme/app", "--download-directory", air)
    assert {row["package"] for row in rows} == {str(APP), str(LIB), str(BASE)}
    assert sorted(path.name for path in (air / "artifacts").iterdir()) == sorted(
        each.archive_name(TARGET) for each in (APP, LIB, BASE)
    )
    assert sorted(path.name for path in (air / "keys").iterdir()) == [
        f"acme-{RELEASE}.pub",
        f"base-{RELEASE}.pub",
    ]
    assert not (tmp_path / "root").exists()

    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "elsewhere"))
    file = air / "artifacts" / APP.archive_name(TARGET)
    with pytest.raises(TrustError, match="so packages signed with it cannot be installed"):
        CliRunner().invoke(install, [str(file), "--offline"], catch_exceptions=False)
    done = CliRunner().invoke(
        install,
        [str(file), "--offline", "--cache-key-path", str(air / "keys"), "--json"],
        catch_exceptions=False,
    )
    assert json.loads(done.stdout)[0]["new"] == [str(BASE), str(LIB), str(APP)]


def test_a_damaged_file_beside_the_package_is_replaced_by_the_depots(
    depot: Simulator, tmp_path: Path
) -> None:
    """It is a person's file, so it stays."""
    air = tmp_path / "air"
    run("acme/app", "--download-directory", air)
    damaged = air / "artifacts" / LIB.archive_name(TARGET)
    damaged.chmod(0o644)
    damaged.write_bytes(damaged.read_bytes()[:-1] + b"!")
    args = [
        str(air / "artifacts" / APP.archive_name(TARGET)),
        "--cache-key-path",
        str(air / "keys"),
    ]
    with pytest.raises(TrustError):
        CliRunner().invoke(install, [*args, "--offline"], catch_exceptions=False)
    done = CliRunner().invoke(install, args, catch_exceptions=False)
    assert (done.exit_code, "skipping this file" in done.stderr) == (0, True)
    assert damaged.exists()


def test_what_is_there_is_not_fetched_again(depot: Simulator, tmp_path: Path) -> None:
    """Also by another run, for another package that needs the same."""
    run("acme/lib", "--download-directory", tmp_path / "air")
    before = len(depot.asked("/download"))
    run("acme/app", "--download-directory", tmp_path / "air")
    assert len(depot.asked("/download")) == before + 1


def test_this_host_s_own_key_cache_gets_no_key_by_the_way(depot: Simulator, tmp_path: Path) -> None:
    """Without a directory it is where the keys would go: what is in it is trusted."""
    with pytest.raises(TrustError, match=r"public key .* is not in"):
        run("acme/app")
    assert run("acme/app", "--fetch-keys")[0]["path"].startswith(
        str(tmp_path / "root/cache/artifacts")
    )
    assert len(KeyCache(tmp_path / "root/cache/keys").list()) == 2


def test_a_depot_cannot_exchange_a_key_that_this_host_knows(
    depot: Simulator, tmp_path: Path
) -> None:
    """Else the next host would trust the depot's."""
    known = KeyCache(tmp_path / "root/cache/keys")
    known.store(key_of("base", seed=1).public)
    with pytest.raises(TrustError):
        run("acme/app", "--download-directory", tmp_path / "air")


LISTS = {
    "list": "\ufeffacme/app  # the application\r\n\r\n# nothing\r\nbase/libc\r\n",
    "list.toml": (
        f'format_version = 1\nfile_descriptor = "x"\n[[{TARGET}]]\nchannel = "stable"\n'
        'packages = ["acme/app"]\n'
        f'[[{TARGET}]]\nchannel = "next"\npackages = ["base/libc/1.0"]\n'
    ),
}


@pytest.mark.parametrize("name", LISTS)
def test_a_file_names_the_packages(depot: Simulator, tmp_path: Path, name: str) -> None:
    """Lines as people save them, or Habitat's TOML with a channel for each set."""
    depot.packages[str(BASE)].channels.add("next")
    (tmp_path / name).write_bytes(LISTS[name].encode())
    assert len(run("--file", tmp_path / name, "--download-directory", tmp_path / "air")) == 3


BAD: dict[str, tuple[dict[str, str], type[SteadError]]] = {
    "nothing": ({}, UsageError),
    "no such file": ({"--file": "absent"}, NotFoundError),
    "an unknown machine": (
        {"bad.toml": '[[pdp11-ultrix]]\nchannel = "stable"\npackages = ["acme/app"]\n'},
        FormatError,
    ),
    "no channel": ({"bad.toml": f'[[{TARGET}]]\npackages = ["acme/app"]\n'}, FormatError),
    "packages that are none": (
        {"bad.toml": f'[[{TARGET}]]\nchannel = "stable"\npackages = [1]\n'},
        FormatError,
    ),
    "no tables": ({"bad.toml": 'channel = "stable"\n'}, FormatError),
    "a later format": ({"bad.toml": "format_version = 2\n"}, FormatError),
}


@pytest.mark.parametrize("name", BAD)
def test_a_bad_list_downloads_nothing(depot: Simulator, tmp_path: Path, name: str) -> None:
    """And says what is wrong with it."""
    given, family = BAD[name]
    args: list[Any] = []
    for key, text in given.items():
        (tmp_path / key).write_text(text) if key.endswith(".toml") else None
        args += ["--file", tmp_path / (key if key.endswith(".toml") else text)]
    with pytest.raises(family):
        run(*args, "--download-directory", tmp_path / "air")
    assert depot.requests == []


def test_what_the_channel_lacks_is_an_error_or_left_out(depot: Simulator, tmp_path: Path) -> None:
    """The error says where it is; Habitat's option goes on without it."""
    depot.packages[str(APP)].channels = {"unstable"}
    with pytest.raises(NotFoundError) as caught:
        run("acme/app", "base/libc", "--download-directory", tmp_path / "air")
    assert caught.value.next == "stead pkg download acme/app --channel unstable"
    rows = run(
        "acme/app", "base/libc", "--ignore-missing-seeds", "--download-directory", tmp_path / "air"
    )
    assert [row["package"] for row in rows] == [str(BASE)]
