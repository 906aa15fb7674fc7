"""Tests for the `stead origin key` commands that manage the local key cache.

An origin is a package publisher. Its keys are named ORIGIN-REVISION, where the revision is a
timestamp. An error's `next` attribute is the hint shown to the user.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

import stead
from hart.keys.cache import (
    KeyCache,
    KeyName,
    generate_box_pair,
    generate_ring_key,
    generate_signing_pair,
)
from steadlib.errors import (
    ConflictError,
    FormatError,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    TrustError,
    UsageError,
)

PAIR = generate_signing_pair("acme", "20240102030405", bytes(32))
NEWER = generate_signing_pair("acme", "20250102030405", bytes([1] * 32))


@pytest.fixture(autouse=True)
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> KeyCache:
    """Point the commands at a temporary root and return its key cache."""
    for name in ("STEAD_ORIGIN", "HAB_ORIGIN", "STEAD_KEYS", "HAB_CACHE_KEY_PATH"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("STEAD_ROOT", str(tmp_path / "root"))
    return KeyCache(tmp_path / "root" / "cache" / "keys")


def run(*args: str, stdin: str | bytes = "") -> Result:
    """Run a `stead origin key` command in-process and re-raise any SteadError."""
    result = CliRunner().invoke(stead.command_tree(), ["origin", "key", *args], input=stdin)
    if isinstance(result.exception, SteadError):
        raise result.exception
    assert result.exception is None or isinstance(result.exception, SystemExit), result.exception
    return result


def test_generate_stores_a_working_pair_and_prints_its_fingerprint(cache: KeyCache) -> None:
    output = json.loads(run("generate", "acme", "--json").stdout)
    secret = cache.latest_secret("acme")
    assert cache.public(secret.key).open(secret.sign(b"x")) == b"x"
    assert output == {
        "key": str(secret.key),
        "fingerprint": secret.fingerprint,
        "public": str(cache.path / f"{secret.key}.pub"),
        "secret": str(cache.path / f"{secret.key}.sig.key"),
    }


def test_repeated_generate_creates_distinct_keys(cache: KeyCache) -> None:
    """Keys generated within the same second get the next free revision."""
    for _ in range(3):
        assert run("generate", "acme").exit_code == 0
    assert len({entry.key for entry in cache.list()}) == 3


def test_origin_defaults_to_the_environment(
    cache: KeyCache, monkeypatch: pytest.MonkeyPatch
) -> None:
    """STEAD_ORIGIN overrides HAB_ORIGIN. If neither is set, the error shows the usage."""
    with pytest.raises(UsageError) as caught:
        run("generate")
    assert "stead origin key generate ORIGIN" in caught.value.next
    monkeypatch.setenv("HAB_ORIGIN", "hab")
    run("generate")
    monkeypatch.setenv("STEAD_ORIGIN", "ours")
    run("generate")
    assert {entry.key.name for entry in cache.list()} == {"hab", "ours"}
    assert "\nours-" in run("export").stdout


@pytest.mark.parametrize("origin", ["Acme", "../acme", "a b", "-acme", "a" * 250, "\x1b[2J"])
def test_generate_rejects_an_invalid_origin_and_creates_nothing(
    origin: str, cache: KeyCache
) -> None:
    with pytest.raises(InputError):
        run("generate", "--", origin)
    assert not cache.path.exists()


@pytest.mark.parametrize(
    "text",
    [PAIR.public.text(), PAIR.public.text() + "\n", PAIR.public.text().replace("\n", "\r\n")],
)
def test_import_stores_a_public_key(text: str, cache: KeyCache) -> None:
    """Importing is idempotent, and the file is normalised to Habitat's format."""
    for _ in range(2):
        assert run("import", stdin=text).exit_code == 0
    assert [path.name for path in cache.path.iterdir()] == ["acme-20240102030405.pub"]
    assert (cache.path / "acme-20240102030405.pub").read_text() == PAIR.public.text()


def test_importing_a_secret_key_also_stores_the_public_key(cache: KeyCache) -> None:
    """The host can then verify what it signs."""
    output = json.loads(run("import", "--json", stdin=PAIR.text()).stdout)
    assert output["kind"] == "signing secret"
    assert output["fingerprint"] == PAIR.fingerprint
    assert cache.latest_secret("acme") == PAIR
    assert cache.public(PAIR.key) == PAIR.public


def test_import_accepts_ring_and_encryption_keys(cache: KeyCache) -> None:
    ring, box = (
        generate_ring_key("home", "20240102030405"),
        generate_box_pair("redis.default@acme", "20240102030405"),
    )
    run("import", stdin=ring.text())
    run("import", stdin=box.text())
    assert cache.load(ring.key, ring.kind) == ring
    assert cache.load(box.key, box.kind) == box


@pytest.mark.parametrize(
    ("stdin", "error_type"),
    [
        ("", UsageError),
        (" \n", UsageError),
        ("hello", FormatError),
        (b"\xff\x00", FormatError),
        (PAIR.public.text() + "\n" + NEWER.public.text(), UsageError),
        (PAIR.public.text() + NEWER.public.text(), FormatError),
        ((PAIR.public.text() + "\n" + NEWER.public.text()).replace("\n", "\r"), UsageError),
        (PAIR.public.text().replace("SIG-PUB-1", "NONSENSE-12"), FormatError),
        (PAIR.text()[:-8], FormatError),
        ("x" * 100_000, LimitError),
    ],
)
def test_import_requires_exactly_one_valid_key(
    stdin: str | bytes, error_type: type[SteadError], cache: KeyCache
) -> None:
    with pytest.raises(error_type, match="standard input"):
        run("import", stdin=stdin)
    assert not cache.path.exists()


@pytest.mark.parametrize("group", ["origin", "ring"])
def test_empty_input_suggests_redirecting_a_file(group: str) -> None:
    result = CliRunner().invoke(stead.command_tree(), [group, "key", "import"], input="")
    assert isinstance(result.exception, UsageError)
    assert result.exception.next == f"stead {group} key import < FILE"


def test_blank_lines_before_a_key_do_not_matter(cache: KeyCache) -> None:
    assert run("import", stdin="\n" * 5 + PAIR.public.text()).exit_code == 0


def test_import_does_not_overwrite_a_different_key_with_the_same_name(cache: KeyCache) -> None:
    run("import", stdin=PAIR.public.text())
    with pytest.raises(ConflictError):
        run("import", stdin=generate_signing_pair("acme", "20240102030405").public.text())
    assert cache.public(PAIR.key) == PAIR.public


@pytest.mark.parametrize("revocation_dir", ["cache", "air/keys"])
def test_import_refuses_a_revoked_key(tmp_path: Path, revocation_dir: str) -> None:
    """The revocation may be in the cache, or next to the file after `stead pkg download`."""
    file = KeyCache(tmp_path / "air/keys").store(PAIR.public)
    KeyCache(tmp_path / revocation_dir).revoke(PAIR.key)
    command = [
        sys.executable,
        "-m",
        "stead",
        "origin",
        "key",
        "import",
        "--cache-key-path",
        str(tmp_path / "cache"),
    ]
    with file.open("rb") as stdin:
        result = subprocess.run(command, stdin=stdin, capture_output=True, text=True, check=False)
    assert result.returncode == 4  # The exit code of TrustError.
    assert "was revoked by acme" in result.stderr
    assert not KeyCache(tmp_path / "cache").list()


def test_export_prints_the_latest_key_or_the_one_named(cache: KeyCache) -> None:
    """The output is the exact file content, so it can be piped to `import`."""
    cache.store_pair(PAIR)
    cache.store_pair(NEWER)
    assert run("export", "acme").stdout == NEWER.public.text()
    assert run("export", "acme", "--type", "secret").stdout == NEWER.text()
    assert run("export", "acme-20240102030405").stdout == PAIR.public.text()
    assert run("export", "acme-20240102030405", "-t", "secret").stdout == PAIR.text()


def test_export_of_a_missing_key_is_an_error(cache: KeyCache) -> None:
    cache.store(PAIR.public)
    for args in (
        ["export", "other"],
        ["export", "acme", "-t", "secret"],
        ["export", "acme-20990101000000"],
    ):
        with pytest.raises(NotFoundError):
            run(*args)
    assert run("export", "acme", "-t", "both").exit_code == 2  # A usage error.


def test_list_shows_fingerprints_and_problems(cache: KeyCache) -> None:
    """Each file gets one row. Problems are reported but not repaired."""
    assert json.loads(run("list", "--json").stdout) == []
    assert "no keys in" in run("list").stderr
    cache.store_pair(PAIR)
    cache.store(generate_ring_key("home", "20240102030405")).chmod(0o644)
    rows = json.loads(run("list", "--json").stdout)
    assert [(row["name"], row["kind"], row["fingerprint"], row["problem"]) for row in rows] == [
        ("acme", "signing public", PAIR.fingerprint, None),
        ("acme", "signing secret", PAIR.fingerprint, None),
        ("home", None, None, "other users can read this secret key"),
    ]
    assert {row["name"] for row in json.loads(run("list", "acme", "--json").stdout)} == {"acme"}
    assert run("list", "acme").stdout.splitlines() == [
        f"acme\t20240102030405\tsigning {kind}\t{PAIR.fingerprint}" for kind in ("public", "secret")
    ]


def test_the_cache_is_chosen_by_option_and_environment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """In increasing precedence: --root, HAB_CACHE_KEY_PATH, STEAD_KEYS, --cache-key-path."""
    run("generate", "acme", "--root", str(tmp_path / "a"))
    # Each call creates two files, the public key and the secret key.
    assert len(KeyCache(tmp_path / "a" / "cache" / "keys").list()) == 2
    monkeypatch.setenv("HAB_CACHE_KEY_PATH", str(tmp_path / "b"))
    run("generate", "acme", "--root", str(tmp_path / "a"))
    assert len(KeyCache(tmp_path / "b").list()) == 2
    monkeypatch.setenv("STEAD_KEYS", str(tmp_path / "c"))
    run("generate", "acme")
    assert len(KeyCache(tmp_path / "c").list()) == 2
    run("generate", "acme", "--cache-key-path", str(tmp_path / "d"))
    assert len(KeyCache(tmp_path / "d").list()) == 2


def test_a_secret_key_that_others_can_read_is_not_exported(cache: KeyCache) -> None:
    """The error suggests the command that fixes the permissions."""
    path = cache.store(PAIR)
    path.chmod(0o440)
    with pytest.raises(TrustError) as caught:
        run("export", "acme", "-t", "secret")
    assert caught.value.next == f"chmod 0400 {path}"


def test_process_exit_code_matches_the_error_class(tmp_path: Path) -> None:
    """The real program prints the error and a hint to stderr, without a traceback.

    The exit codes are defined in `steadlib/errors.py`.
    """
    environment = {**os.environ, "STEAD_ROOT": str(tmp_path)}
    program = [sys.executable, "-m", "stead", "origin", "key"]
    export_result = subprocess.run(
        [*program, "export", "acme"], env=environment, capture_output=True, text=True, check=False
    )
    assert (export_result.returncode, export_result.stdout) == (5, "")  # 5 is NotFoundError.
    assert export_result.stderr.startswith("error: public signing key of acme ")
    assert "\n  next: stead origin key download acme\n" in export_result.stderr
    generate_result = subprocess.run(
        [*program, "generate", "acme", "--json"],
        env=environment,
        capture_output=True,
        text=True,
        check=True,
    )
    assert KeyName.parse(json.loads(generate_result.stdout)["key"]).name == "acme"
