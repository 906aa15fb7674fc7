"""Tests for the output and exit codes of the `stead pkg` and `stead origin` commands.

The commands run in-process against a depot.
"""

import json
import os
import random
import socket
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

import stead
from hart.keys.cache import KeyCache
from tests.support.depot.simulator import (
    RELEASE,
    Faults,
    Simulator,
    create_trusted_keys,
    ident,
    key_of,
    make_package,
)

APP, LIB, BASE = ident("acme/app"), ident("acme/lib"), ident("base/libc")
TOKEN = "stead-token"

EXIT_USAGE = 2
EXIT_INVALID_INPUT = 3
EXIT_UNTRUSTED = 4
EXIT_NOT_FOUND = 5
EXIT_CONFLICT = 6
EXIT_UNAVAILABLE = 7
EXIT_DENIED = 8
EXIT_HOOK_FAILED = 11


@dataclass
class CommandResult:
    code: int
    out: str
    err: str

    @property
    def data(self) -> Any:
        return json.loads(self.out)


class Shell:
    """A user's environment: a Stead root, a key cache and a depot."""

    def __init__(
        self,
        home: Path,
        simulator: Simulator,
        monkeypatch: pytest.MonkeyPatch,
        capsys: pytest.CaptureFixture[str],
    ) -> None:
        self.home, self.simulator = home, simulator
        self.root = home / "root"
        self._monkeypatch, self._capsys = monkeypatch, capsys
        for name in list(os.environ):
            if name.startswith(("STEAD_", "HAB_")):
                monkeypatch.delenv(name)
        monkeypatch.setenv("STEAD_ROOT", str(self.root))
        monkeypatch.setenv("STEAD_DEPOT_URL", simulator.url)
        monkeypatch.setenv("STEAD_TOKEN", TOKEN)
        self.keys = create_trusted_keys(self.root / "cache/keys", "acme", "base")

    def stead(self, *args: object) -> CommandResult:
        argv = [str(arg) for arg in args]
        self._monkeypatch.setattr("sys.argv", ["stead", *argv])
        self._capsys.readouterr()
        with pytest.raises(SystemExit) as stop:
            stead.main(argv)
        captured = self._capsys.readouterr()
        assert "Traceback" not in captured.err
        assert isinstance(stop.value.code, int)
        return CommandResult(stop.value.code, captured.out, captured.err)

    def make(self, name: str, **options: Any) -> Path:
        return make_package(self.home / "made", name, **options)

    def publish(self, name: str, *channels: str, **options: Any) -> Path:
        path = self.make(name, **options)
        self.simulator.add(path, *channels)
        return path

    def publish_app(self) -> None:
        self.publish("base/libc")
        self.publish("acme/lib", needs=(BASE,))
        self.publish("acme/app", needs=(LIB, BASE))

    def path(self, release: Any) -> Path:
        return self.root / "pkgs" / str(release)


@pytest.fixture
def shell(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> Iterator[Shell]:
    with Simulator() as simulator:
        simulator.token = TOKEN
        yield Shell(tmp_path, simulator, monkeypatch, capsys)


# --- info


@pytest.mark.parametrize("blocks", [True, False])
def test_info_is_the_same_for_a_remote_package_and_its_local_file(
    shell: Shell, blocks: bool
) -> None:
    """`blocks` selects Stead's package format instead of Habitat's."""
    large = random.Random(1).randbytes(3_000_000)
    artifact = shell.publish(
        "acme/app", "stable", blocks=blocks, files={"bin/run": b"#!/bin/sh\n", "large": large}
    )
    assert shell.stead("pkg", "info", "acme/app").out == shell.stead("pkg", "info", artifact).out
    remote_info, local_info = (
        shell.stead("pkg", "info", source, "--files", "--json").data for source in (APP, artifact)
    )
    assert remote_info == local_info
    files = {
        row["path"]: (row["mode"], row["size"])
        for row in remote_info["files"]
        if row["kind"] == "file"
    }
    assert (files["bin/run"], files["large"]) == (("0755", 10), ("0644", len(large)))
    assert "0755" in shell.stead("pkg", "info", artifact, "--files").out


def test_info_names_the_channels_of_a_package(shell: Shell) -> None:
    shell.publish("acme/app", "testing")
    assert "testing" in shell.stead("pkg", "info", "acme/app").err
    assert str(APP) in shell.stead("pkg", "info", "acme/app", "--channel", "testing").out


# --- install


def test_install_reports_progress_on_stderr_and_is_idempotent(shell: Shell) -> None:
    shell.publish_app()
    result = shell.stead("pkg", "install", "acme/app")
    assert result.code == 0
    assert result.out == ""
    assert f"{APP}: newest in channel stable" in result.err
    assert f"downloaded {LIB}" in result.err
    assert result.err.index(f"installed {BASE}") < result.err.index(f"installed {APP}")
    assert f"{APP} is installed, with 2 dependencies" in result.err
    second_result = shell.stead("pkg", "install", "acme/app")
    assert (second_result.code, "already installed" in second_result.err) == (0, True)


def test_install_json_has_one_row_per_requested_package(shell: Shell) -> None:
    shell.publish_app()
    result = shell.stead("pkg", "install", "base/libc", "acme/app", "--json")
    # `new` lists the releases that each request newly installed.
    assert [(row["package"], row["new"]) for row in result.data] == [
        (str(BASE), [str(BASE)]),
        (str(APP), [str(LIB), str(APP)]),
    ]
    assert result.data[1]["path"] == str(shell.path(APP))
    second_result = shell.stead("pkg", "install", "acme/app", "--json")
    assert second_result.data[0]["new"] == []


@pytest.mark.parametrize("name", ["STEAD_CHANNEL", "HAB_BLDR_CHANNEL"])
def test_channel_option_overrides_the_environment_variable(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    shell.publish("acme/app/1.0")
    shell.publish("acme/app/2.0", "next")
    monkeypatch.setenv(name, "next")
    assert (
        shell.stead("pkg", "install", "acme/app", "-c", "stable", "--json").data[0]["package"]
        == f"acme/app/1.0/{RELEASE}"
    )
    assert (
        shell.stead("pkg", "install", "acme/app", "--json").data[0]["package"]
        == f"acme/app/2.0/{RELEASE}"
    )
    # Without --ignore-local, the newer installed release would be chosen.
    result = shell.stead("pkg", "install", "acme/app", "-c", "stable", "--ignore-local", "--json")
    assert result.data[0]["package"] == f"acme/app/1.0/{RELEASE}"


def test_package_in_another_channel_suggests_a_working_command(shell: Shell) -> None:
    shell.publish("acme/app", "next")
    result = shell.stead("pkg", "install", "acme/app")
    assert result.code == EXIT_NOT_FOUND
    assert "stead pkg install acme/app --channel next" in result.err
    # Run the command that the error suggests.
    assert shell.stead(*result.err.split("next: stead ")[1].split()).code == 0


@pytest.mark.parametrize(
    ("typed", "suggestion"),
    [("acme/ap", "acme/app"), ("acm/app", "acme/app"), ("acme/app/9.9", str(APP))],
    ids=["a misspelt name", "a misspelt origin", "another version"],
)
def test_unknown_package_suggests_the_closest_match(
    shell: Shell, typed: str, suggestion: str
) -> None:
    shell.publish("acme/app")
    result = shell.stead("pkg", "install", typed)
    assert (result.code, suggestion in result.err) == (EXIT_NOT_FOUND, True), result.err
    # Run the command that the error suggests.
    assert shell.stead(*result.err.split("next: stead ")[1].split()).code == 0


def test_missing_key_fails_and_the_suggested_download_fixes_it(shell: Shell) -> None:
    shell.publish("acme/app")
    shell.simulator.add_key(key_of("acme"))
    empty_key_cache = shell.home / "keys"
    result = shell.stead("pkg", "install", "acme/app", "--cache-key-path", empty_key_cache)
    assert result.code == EXIT_UNTRUSTED
    assert (
        "stead origin key download acme, and verify the fingerprint with the origin's owner; "
        "or use --fetch-keys" in result.err
    )
    assert not list((shell.root / "pkgs").glob("*/*/*/*"))
    fetched = shell.stead(
        "origin", "key", "download", "acme", "--cache-key-path", empty_key_cache, "--json"
    )
    assert [(row["key"], row["fingerprint"], row["new"]) for row in fetched.data] == [
        (f"acme-{RELEASE}", key_of("acme").public.fingerprint, True)
    ]
    assert shell.stead("pkg", "install", "acme/app", "--cache-key-path", empty_key_cache).code == 0


def test_fetch_keys_reports_the_fingerprint_of_each_new_key(shell: Shell) -> None:
    shell.publish("acme/app")
    shell.simulator.add_key(key_of("acme"))
    result = shell.stead(
        "pkg",
        "install",
        "acme/app",
        "--fetch-keys",
        "--cache-key-path",
        shell.home / "keys",
        "--json",
    )
    fingerprint = key_of("acme").public.fingerprint
    assert result.data[0]["keys_trusted"] == [
        {"key": f"acme-{RELEASE}", "fingerprint": fingerprint}
    ]
    assert fingerprint in result.err


def test_a_file_is_installed_offline(shell: Shell) -> None:
    """An argument that is an existing path is treated as a file, whatever its name."""
    path = shell.make("acme/app", file_name="some file")
    assert shell.stead("pkg", "install", path, "--offline").code == 0
    assert shell.path(APP).is_dir()
    assert shell.simulator.requests == []


def test_missing_hart_file_is_not_parsed_as_an_ident(shell: Shell) -> None:
    """This matches Habitat's behavior."""
    result = shell.stead("pkg", "install", "acme/app.hart")
    assert (result.code, "no such file" in result.err) == (EXIT_NOT_FOUND, True)


@pytest.mark.parametrize("name", ["app", "a/b/c/d/e", "Acme/app", "../x", ""])
def test_invalid_ident_is_rejected_before_any_request(shell: Shell, name: str) -> None:
    assert shell.stead("pkg", "install", name).code == EXIT_INVALID_INPUT
    assert shell.simulator.requests == []


def test_an_install_hook_runs_once_with_its_configuration(shell: Shell) -> None:
    """The hooks of dependencies run first."""
    hook = '#!/bin/sh\necho "{{pkg.name}} {{cfg.word}}" >> "{{pkg.svc_data_path}}/../../../ran"\n'
    metadata = {"default_config": 'word = "hello"\n', "svc_user": None}
    shell.publish("base/libc", files={"hooks/install": hook.encode()}, **metadata)
    shell.publish("acme/app", needs=(BASE,), files={"hooks/install": hook.encode()}, **metadata)
    result = shell.stead("pkg", "install", "acme/app", "--json")
    assert result.code == 0, result.err
    assert result.data[0]["hooks_run"] == [str(BASE), str(APP)]
    assert (shell.root / "ran").read_text() == "libc hello\napp hello\n"
    assert (shell.path(APP) / "INSTALL_HOOK_STATUS").read_text().strip() == "0"
    assert shell.stead("pkg", "install", "acme/app", "--json").data[0]["hooks_run"] == []


def test_failed_install_hook_reports_its_log_and_is_retried_by_the_next_install(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    # The hook exits with 99 if it can see the token, and with 7 until `works` is true.
    hook = (
        b'#!/bin/sh\necho trouble >&2\n[ -z "$STEAD_TOKEN" ] || exit 99\n'
        b'[ "{{cfg.works}}" = true ] || exit 7\n'
    )
    shell.publish("acme/app", files={"hooks/install": hook}, default_config="works = false\n")
    result = shell.stead("pkg", "install", "acme/app")
    assert result.code == EXIT_HOOK_FAILED
    assert "exit code 7" in result.err
    log = shell.root / "svc/app/logs/install.stderr.log"
    assert str(log) in result.err
    assert log.read_text() == "trouble\n"
    assert (shell.path(APP) / "INSTALL_HOOK_STATUS").read_text().strip() == "7"
    # HAB_APP overrides the configuration of the package `app`.
    monkeypatch.setenv("HAB_APP", "works = true")
    assert shell.stead("pkg", "install", "acme/app", "--json").data[0]["hooks_run"] == [str(APP)]


def test_install_hooks_can_be_ignored(shell: Shell) -> None:
    shell.publish("acme/app", files={"hooks/install": b"#!/bin/sh\nexit 1\n"})
    assert shell.stead("pkg", "install", "acme/app", "--ignore-install-hook").code == 0


def test_binlink_replaces_symlinks_only_with_force_and_never_replaces_files(shell: Shell) -> None:
    prefix = f"/hab/pkgs/{APP}"
    files = {"bin/run": b"#!/bin/sh\n", "bin/other": b"#!/bin/sh\n", "bin/plain": b"#!/bin/sh\n"}
    shell.publish("acme/app", files=files, path=(f"{prefix}/bin",))
    links = shell.home / "links"
    links.mkdir()
    (links / "other").symlink_to("/bin/true")
    (links / "plain").write_text("mine")
    args = ("pkg", "install", "acme/app", "--binlink", "--binlink-dir", links, "--json")
    states = {
        Path(row["path"]).name: row["state"].split(":")[0]
        for row in shell.stead(*args).data[0]["links"]
    }
    assert states == {"run": "made", "other": "skipped", "plain": "skipped"}
    assert (links / "run").readlink() == shell.path(APP) / "bin/run"
    states = {
        Path(row["path"]).name: row["state"].split(":")[0]
        for row in shell.stead(*args, "--force").data[0]["links"]
    }
    assert states == {"run": "already there", "other": "made", "plain": "skipped"}
    assert (links / "plain").read_text() == "mine"


# --- publish


def test_upload_sends_keys_and_dependencies_before_the_package(shell: Shell) -> None:
    """A package must be installable as soon as it is visible."""
    shell.simulator.add_origins("acme", "base")
    shell.make("base/libc")
    shell.make("acme/lib", needs=(BASE,))
    path = shell.make("acme/app", needs=(LIB, BASE))
    result = shell.stead("pkg", "upload", path, "-c", "stable", "--json")
    assert result.code == 0, result.err
    assert [(row["package"], row["new"]) for row in result.data] == [
        (str(BASE), True),
        (str(LIB), True),
        (str(APP), True),
    ]
    assert shell.simulator.read(lambda reader: reader.get_public_key("acme", RELEASE))
    assert shell.simulator.read(lambda reader: reader.get_public_key("base", RELEASE))
    assert set(shell.simulator.find(APP).channels) == {"unstable", "stable"}
    second_result = shell.stead("pkg", "upload", path)
    assert second_result.code == 0
    assert f"{APP}: already published" in second_result.err


def test_upload_in_an_unsupported_format_suggests_converting(shell: Shell) -> None:
    """The error is the same whether or not the release is already published.

    If both formats exist locally, the supported one is uploaded.
    """
    shell.simulator.faults.is_habitat = True
    shell.simulator.add_origins("acme")
    artifact = shell.make("acme/app")
    other = artifact.parent / "stead" / artifact.name
    make_package(other.parent, "acme/app", blocks=True)
    # The first iteration publishes the release, so the second finds it already published.
    for _ in range(2):
        result = shell.stead("pkg", "upload", other)
        assert result.code == EXIT_INVALID_INPUT
        assert "supports only Habitat's package format" in result.err
        assert f"stead pkg convert {other} DIR --format habitat" in result.err
        result = shell.stead("pkg", "upload", artifact, "-c", "stable", "--json")
        assert result.code == 0
        assert [(row["package"], row["formats"]) for row in result.data] == [
            (str(APP), ["habitat"])
        ]
        assert (
            "in Habitat's package format only, because this depot does not support Stead's format"
            in result.err
        )
        assert set(shell.simulator.find(APP).channels) == {"unstable", "stable"}


def test_upload_finds_dependencies_in_the_artifact_cache(shell: Shell) -> None:
    """`pkg build` and `pkg install` leave artifacts in that cache."""
    shell.simulator.add_origins("acme", "base")
    cache = shell.root / "cache/artifacts"
    cache.mkdir(parents=True)
    make_package(cache, "base/libc")
    assert shell.stead("pkg", "upload", shell.make("acme/app", needs=(BASE,))).code == 0
    assert shell.simulator.list_releases() == {str(APP), str(BASE)}


def test_upload_with_a_missing_dependency_sends_nothing(shell: Shell) -> None:
    shell.simulator.add_origins("acme")
    result = shell.stead("pkg", "upload", shell.make("acme/app", needs=(LIB,)))
    assert (result.code, str(LIB) in result.err) == (EXIT_NOT_FOUND, True)
    assert not shell.simulator.list_releases()


def test_upload_of_different_content_for_a_release_is_a_conflict(shell: Shell) -> None:
    shell.simulator.add_bytes(b"other", APP, ())
    assert shell.stead("pkg", "upload", shell.make("acme/app")).code == EXIT_CONFLICT


def test_upload_to_a_missing_origin_suggests_creating_it(shell: Shell) -> None:
    path = shell.make("acme/app")
    result = shell.stead("pkg", "upload", path)
    assert (result.code, "stead origin create acme" in result.err) == (EXIT_NOT_FOUND, True)
    assert shell.stead("origin", "create", "acme").code == 0
    assert shell.stead("pkg", "upload", path).code == 0


@pytest.mark.parametrize("token", ["", "wrong"])
def test_upload_without_a_valid_token_mentions_the_token_variable(
    shell: Shell, monkeypatch: pytest.MonkeyPatch, token: str
) -> None:
    monkeypatch.setenv("STEAD_TOKEN", token)
    shell.simulator.add_origins("acme")
    result = shell.stead("pkg", "upload", shell.make("acme/app"))
    assert (result.code, "STEAD_TOKEN" in result.err) == (EXIT_DENIED, True)
    assert not shell.simulator.list_releases()


def test_a_damaged_artifact_is_not_uploaded(shell: Shell) -> None:
    path = shell.make("acme/app")
    data = bytearray(path.read_bytes())
    data[-1] ^= 1
    path.write_bytes(data)
    assert shell.stead("pkg", "upload", path).code == EXIT_UNTRUSTED
    assert shell.simulator.requests == []


def test_promote_demote_and_channels(shell: Shell) -> None:
    shell.publish("acme/app", "unstable")
    assert shell.stead("pkg", "promote", APP, "stable").code == 0
    assert {row["name"] for row in shell.stead("pkg", "channels", APP, "--json").data} == {
        "unstable",
        "stable",
    }
    assert shell.stead("pkg", "demote", APP, "stable", "--json").data["promoted"] is False
    missing = shell.stead("pkg", "promote", APP, "nowhere")
    assert (missing.code, "--create-channel" in missing.err) == (EXIT_NOT_FOUND, True)
    assert shell.stead("pkg", "promote", APP, "nowhere", "--create-channel").code == 0
    absent = shell.stead("pkg", "demote", APP, "stable")
    assert (absent.code, "it is in unstable, nowhere" in absent.err) == (EXIT_NOT_FOUND, True)
    assert shell.stead("pkg", "demote", APP, "unstable").code == EXIT_DENIED
    assert shell.stead("pkg", "promote", LIB, "stable").code == EXIT_NOT_FOUND
    assert shell.stead("pkg", "channels", LIB).code == EXIT_NOT_FOUND


@pytest.mark.parametrize(
    "command",
    [("promote", "stable"), ("demote", "next"), ("channels",)],
    ids=lambda command: str(command[0]),
)
def test_partial_ident_is_rejected_and_the_newest_release_is_suggested(
    shell: Shell, command: tuple[str, ...]
) -> None:
    """A partial ident could match several releases."""
    shell.publish("acme/app", "next")
    result = shell.stead("pkg", command[0], "acme/app", *command[1:])
    assert (result.code, result.err.splitlines()[1]) == (
        EXIT_INVALID_INPUT,
        f"  next: stead pkg {' '.join([command[0], str(APP), *command[1:]])}",
    )
    # Run the command that the error suggests.
    assert shell.stead(*result.err.split("next: stead ")[1].split()).code == 0
    assert shell.stead("pkg", command[0], "acme/nothing", *command[1:]).code == EXIT_INVALID_INPUT


def test_search_lists_each_package_once_and_reports_truncation(shell: Shell) -> None:
    shell.publish("acme/app/1.0")
    shell.publish("acme/app/2.0")
    shell.publish("acme/apple")
    assert [row["package"] for row in shell.stead("pkg", "search", "app", "--json").data] == [
        "acme/app",
        "acme/apple",
    ]
    limited = shell.stead("pkg", "search", "app", "--limit", "1")
    assert limited.out == "acme/app\n"
    assert "more packages match" in limited.err
    no_matches = shell.stead("pkg", "search", "nothing", "--json")
    assert (no_matches.code, no_matches.data) == (0, [])


# --- origins and keys


def test_origin_create_key_upload_and_info(shell: Shell) -> None:
    assert shell.stead("origin", "create", "acme", "--json").data["name"] == "acme"
    assert shell.stead("origin", "create", "acme").code == EXIT_CONFLICT
    assert shell.stead("origin", "create", "Not An Origin").code == EXIT_USAGE
    assert shell.stead("origin", "key", "upload", "acme", "--json").data["new"] is True
    assert shell.stead("origin", "key", "upload", "acme", "--json").data["new"] is False
    info = shell.stead("origin", "info", "acme", "--json").data
    assert (info["owner"], info["keys"]) == ("ada", [f"acme-{RELEASE}"])
    assert shell.stead("origin", "info", "nobody").code == EXIT_NOT_FOUND


def test_pubfile_accepts_only_a_public_key(shell: Shell) -> None:
    shell.simulator.add_origins("acme")
    public, secret = shell.home / "a.pub", shell.home / "a.sig.key"
    public.write_text(key_of("acme").public.text())
    secret.write_text(key_of("acme").text())
    assert shell.stead("origin", "key", "upload", "--pubfile", secret).code == EXIT_USAGE
    assert shell.simulator.requests == []
    assert shell.stead("origin", "key", "upload", "--pubfile", public).code == 0
    assert (
        shell.stead("origin", "key", "upload", "--pubfile", shell.home / "none").code
        == EXIT_NOT_FOUND
    )


def test_downloaded_key_cannot_replace_a_different_local_key(shell: Shell) -> None:
    # Another seed gives a different key with the same name.
    shell.simulator.add_key(key_of("acme", seed=1))
    result = shell.stead("origin", "key", "download", "acme")
    assert result.code == EXIT_UNTRUSTED
    assert (
        KeyCache(shell.root / "cache/keys").latest_public("acme").raw == key_of("acme").public.raw
    )


# --- failures


def list_depot_commands(path: Path) -> list[tuple[object, ...]]:
    return [
        ("pkg", "install", "acme/app"),
        ("pkg", "upload", path),
        ("pkg", "promote", APP, "stable"),
        ("pkg", "demote", APP, "stable"),
        ("pkg", "channels", APP),
        ("pkg", "search", "app"),
        ("origin", "create", "acme"),
        ("origin", "info", "acme"),
        ("origin", "key", "upload", "acme"),
        ("origin", "key", "download", "acme"),
    ]


def test_every_command_reports_an_unreachable_depot(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Disable retries, which have their own tests.
    monkeypatch.setattr("depot.client.retry.Backoff.wait_s", lambda *_, **__: None)
    # A bound socket that does not listen reserves the port and refuses connections.
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{reserved.getsockname()[1]}"
        path = shell.make("acme/app")
        for arguments in list_depot_commands(path):
            result = shell.stead(*arguments, "--url", url, "--json")
            assert result.code == EXIT_UNAVAILABLE, (arguments, result.err)
            error = json.loads(result.err.splitlines()[-1])
            # `thing` is the error's subject, and `next` is the suggested next step.
            assert url in error["thing"]
            assert "stead depot serve" in error["next"]
            assert result.out == ""


@pytest.mark.parametrize("url", ["nonsense", "ftp://x", "http://a:b@c/"])
def test_every_command_rejects_an_invalid_url(shell: Shell, url: str) -> None:
    for arguments in list_depot_commands(shell.make("acme/app")):
        assert shell.stead(*arguments, "--url", url).code == EXIT_USAGE, arguments


def test_html_response_suggests_checking_the_depot_url(shell: Shell) -> None:
    shell.publish("acme/app")
    shell.simulator.faults = Faults(body=b"<html>hello</html>")
    for arguments in (
        ("pkg", "install", "acme/app"),
        ("pkg", "search", "app"),
        ("origin", "info", "acme"),
    ):
        result = shell.stead(*arguments)
        assert (result.code, "points to a depot" in result.err) == (EXIT_INVALID_INPUT, True), (
            result.err
        )


def test_sending_a_token_over_remote_http_prints_a_warning(
    shell: Shell, monkeypatch: pytest.MonkeyPatch
) -> None:
    from depot.client.command_options import create_depot_client

    warnings: list[str] = []
    monkeypatch.setattr("depot.client.command_options.warn", warnings.append)
    # The token comes from STEAD_TOKEN. Only the first URL is both remote and unencrypted.
    create_depot_client("http://depot.example", auth=None)
    create_depot_client("https://depot.example", auth=None)
    create_depot_client("http://127.0.0.1:1", auth=None)
    assert len(warnings) == 1
    assert "unencrypted" in warnings[0]
