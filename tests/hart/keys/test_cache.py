"""Tests for the key file format and for the key cache, a directory of trusted keys.

Keys are named NAME-REVISION, where the revision is a timestamp. Signing keys sign packages, box
keys encrypt messages, and ring keys encrypt gossip. An error's `next` is the hint for the user.
"""

from __future__ import annotations

import base64
import hashlib
import os
import stat
import subprocess
import threading
import traceback
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.keys.cache import (
    Key,
    KeyCache,
    KeyKind,
    KeyName,
    PublicSigningKey,
    SecretSigningKey,
    generate_box_pair,
    generate_ring_key,
    generate_signing_pair,
    parse_key,
    revision_at,
    service_key_name,
)
from hart.root import Root
from steadlib.errors import (
    ConflictError,
    FormatError,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    TrustError,
)
from tests.support.errors import raises_error

REVISION = "20240102030405"
SIGNING = generate_signing_pair("acme", REVISION, bytes(32))
BOX = generate_box_pair("acme", REVISION, bytes(range(32)))
RING = generate_ring_key("home", REVISION, bytes(32))
KEYS: list[Key] = [SIGNING, SIGNING.public, BOX, BOX.public, RING]
NAMES = st.from_regex(r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,20}", fullmatch=True)


@pytest.fixture
def cache(tmp_path: Path) -> KeyCache:
    return KeyCache(tmp_path / "cache" / "keys")


# --- names


@given(NAMES, st.from_regex(r"[0-9]{14}", fullmatch=True))
def test_key_name_round_trips(name: str, revision: str) -> None:
    """The name may itself contain dashes. The revision follows the last one."""
    assert KeyName.parse(f"{name}-{revision}") == KeyName(name, revision)
    assert str(KeyName(name, revision)) == f"{name}-{revision}"


@pytest.mark.parametrize(
    "text",
    [
        "",
        "acme",
        "-20240102030405",
        "acme-2024010203040",
        "acme-202401020304050",
        "acme-20240102030405-not-valid-identifier!",
        "../acme-20240102030405",
        "a/b-20240102030405",
        ".acme-20240102030405",
        "ac me-20240102030405",
        "acme-20240102030405\n",
        "acme-٢٠٢٤٠١٠٢٠٣٠٤٠٥",
        "a" * 232 + "-20240102030405",
        "a" * 100_000,
    ],
)
def test_invalid_key_name_is_refused(text: str) -> None:
    """Key names come from untrusted file headers and become paths in the cache."""
    with pytest.raises(FormatError) as caught:
        KeyName.parse(text)
    assert len(str(caught.value)) < 400


def test_key_name_constructor_validates_its_arguments() -> None:
    for name, revision in [
        ("acme", "2024"),
        ("a/b", REVISION),
        ("", REVISION),
        ("a" * 232, REVISION),
    ]:
        with pytest.raises(FormatError):
            KeyName(name, revision)


def test_the_longest_key_name_can_be_stored(cache: KeyCache) -> None:
    """The name, revision and suffix must fit in one file name."""
    # 231 characters, "-", 14 digits and ".sig.key" stay within the limit of 255 bytes.
    key = generate_signing_pair("a" * 231, REVISION)
    assert cache.store(key).exists()


def test_a_revision_is_the_time_in_utc() -> None:
    assert revision_at(0.0) == "19700101000000"
    assert revision_at(1461537827.9) == "20160424224347"


# --- file format


@pytest.mark.parametrize("key", KEYS, ids=lambda key: key.kind.name)
def test_key_round_trips_through_text(key: Key) -> None:
    """The format is a tag, the name, a blank line and base64.

    The parser tolerates a byte order mark, trailing whitespace, other line endings and extra lines.
    """
    text = key.text()
    assert text.split("\n")[:3] == [key.kind.value, str(key.key), ""]
    assert not text.endswith("\n")
    with_trailing_spaces = text.replace("\n", " \t\n") + "  "
    for variant in (
        text,
        text + "\n",
        text.replace("\n", "\r\n"),
        text + "\r\n",
        text + "\na comment\n",
        "\ufeff" + text,
        f"\n\r\n{text}",
        text.replace("\n", "\r"),
        with_trailing_spaces,
    ):
        assert parse_key(variant) == key
        assert parse_key(variant.encode()) == key


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("", "line 1"),
        ("NONSENSE-12\nacme-20240102030405\n\n" + "A" * 43 + "=", "line 1"),
        (" SIG-PUB-1\nacme-20240102030405\n\n" + "A" * 43 + "=", "line 1"),
        ("SIG-PUB-1", "fewer than four lines"),
        ("SIG-PUB-1\nacme-20240102030405\n", "fewer than four lines"),
        ("SIG-PUB-1\nacme\n\n" + "A" * 43 + "=", "line 2"),
        ("SIG-PUB-1\nacme-20240102030405\n\n", "line 4"),
        ("SIG-PUB-1\nacme-20240102030405\n\n!!!!", "line 4"),
        # 43 characters and "=" encode 32 bytes. The next cases are non-canonical base64, missing
        # padding, a short key, and a secret key with 32 bytes instead of 64.
        ("SIG-PUB-1\nacme-20240102030405\n\n" + "A" * 42 + "B=", "line 4"),
        ("SIG-PUB-1\nacme-20240102030405\n\n" + "A" * 43, "line 4"),
        ("SIG-PUB-1\nacme-20240102030405\n\n" + "A" * 40, "line 4"),
        ("SIG-SEC-1\nacme-20240102030405\n\n" + "A" * 43 + "=", "line 4"),
        (b"\x7fELF\x01\xff", "binary file"),
    ],
)
def test_a_malformed_key_is_refused_with_its_line(text: str | bytes, line: str) -> None:
    with pytest.raises(FormatError, match=line):
        parse_key(text)


def test_oversized_key_file_is_refused() -> None:
    with pytest.raises(LimitError):
        parse_key(SIGNING.text() + "\n" * 5000)


@given(st.one_of(st.binary(max_size=200), st.text(max_size=200)))
def test_arbitrary_input_raises_input_error(data: bytes | str) -> None:
    with pytest.raises(InputError):
        parse_key(data)


def test_a_secret_key_with_another_public_half_is_refused() -> None:
    """Signing with mismatched halves discloses the secret key."""
    other = generate_signing_pair("acme", REVISION, bytes([1] * 32))
    with raises_error("format", reason="mismatched_pair"):
        SecretSigningKey(SIGNING.key, SIGNING.raw64[:32] + other.raw64[32:])


def test_a_secret_is_never_in_a_repr() -> None:
    """Reprs end up in logs and tracebacks."""
    for key in (SIGNING, BOX, RING):
        assert "raw" not in repr(key)


def test_key_generation_is_deterministic_only_with_a_seed() -> None:
    assert generate_signing_pair("acme", REVISION, bytes(32)) == SIGNING
    assert generate_signing_pair("acme", REVISION) != generate_signing_pair("acme", REVISION)
    assert generate_box_pair("acme", REVISION) != generate_box_pair("acme", REVISION)
    assert generate_ring_key("home", REVISION) != generate_ring_key("home", REVISION)


def test_a_service_key_is_named_for_service_group_and_organisation() -> None:
    """The naming scheme is Habitat's."""
    key = generate_box_pair(service_key_name("redis", "default", "acme"), REVISION)
    assert key.key.file_name(key.kind) == "redis.default@acme-20240102030405.box.key"
    assert parse_key(key.text()) == key


# --- signatures and fingerprints


@given(st.binary(max_size=200))
def test_signed_message_round_trips(message: bytes) -> None:
    """The output is a deterministic 64-byte signature followed by the message."""
    signed = SIGNING.sign(message)
    assert len(signed) == 64 + len(message)
    assert SIGNING.sign(message) == signed
    assert SIGNING.public.open(signed) == message


def test_open_refuses_corrupted_or_truncated_messages() -> None:
    signed = SIGNING.sign(b"message")
    flipped = [
        signed[:offset] + bytes([signed[offset] ^ 1 << bit]) + signed[offset + 1 :]
        for offset in range(len(signed))
        for bit in range(8)
    ]
    for attempt in [*flipped, *(signed[:length] for length in range(len(signed))), signed + b"x"]:
        with pytest.raises(TrustError):
            SIGNING.public.open(attempt)


def test_open_refuses_a_different_key_with_the_same_name() -> None:
    other = generate_signing_pair("acme", REVISION, bytes([1] * 32))
    with raises_error("trust", thing="signature by acme-20240102030405"):
        other.public.open(SIGNING.sign(b"message"))


def test_a_fingerprint_is_sha256_of_the_raw_public_key() -> None:
    """Standard tools can compute the fingerprint. Both keys of a pair have the same one."""
    expected = base64.b64encode(hashlib.sha256(SIGNING.public.raw).digest()).decode().rstrip("=")
    assert SIGNING.fingerprint == SIGNING.public.fingerprint == f"SHA256:{expected}"
    assert BOX.fingerprint == BOX.public.fingerprint
    # A ring key is secret, so its fingerprint is not the plain hash of the key.
    assert RING.fingerprint not in (
        f"SHA256:{base64.b64encode(hashlib.sha256(RING.raw).digest()).decode().rstrip('=')}",
        "",
    )
    assert len({key.fingerprint for key in KEYS}) == 3  # Two pairs and the ring key.


# --- the cache


def test_files_are_private_and_named_as_habitat_names_them(cache: KeyCache) -> None:
    """The modes do not depend on the umask."""
    previous_umask = os.umask(0)
    try:
        for key in (*cache.store_pair(SIGNING), cache.store(RING)):
            assert key.exists()
    finally:
        os.umask(previous_umask)
    assert stat.S_IMODE(cache.path.stat().st_mode) == 0o700
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in cache.path.iterdir()}
    assert modes == {
        f"acme-{REVISION}.pub": 0o444,
        f"acme-{REVISION}.sig.key": 0o400,
        f"home-{REVISION}.sym.key": 0o400,
    }
    assert (cache.path / f"acme-{REVISION}.pub").read_text() == SIGNING.public.text()


@pytest.mark.parametrize("key", KEYS, ids=lambda key: key.kind.name)
def test_storing_a_key_is_idempotent(cache: KeyCache, key: Key) -> None:
    """A trailing newline added by an editor does not make it a different key."""
    path = cache.store(key)
    original_stat = path.stat()
    assert cache.store(key) == path
    assert path.stat().st_mtime_ns == original_stat.st_mtime_ns
    path.chmod(0o600)
    path.write_text(key.text() + "\n")
    assert cache.store(key) == path
    assert cache.load(key.key, key.kind) == key


def test_storing_another_key_under_a_name_is_a_conflict(cache: KeyCache) -> None:
    """A key is never replaced."""
    path = cache.store(SIGNING)
    with pytest.raises(ConflictError, match="already exists"):
        cache.store(generate_signing_pair("acme", REVISION, bytes([1] * 32)))
    assert path.read_text() == SIGNING.text()


def test_a_pair_is_stored_only_when_both_names_are_free(cache: KeyCache) -> None:
    """A conflict must not leave half of the pair behind."""
    cache.store(SIGNING)
    with pytest.raises(ConflictError):
        cache.store_pair(generate_signing_pair("acme", REVISION, bytes([1] * 32)))
    assert [path.name for path in cache.path.iterdir()] == [f"acme-{REVISION}.sig.key"]


def test_signing_and_box_keys_with_the_same_revision_conflict(
    cache: KeyCache,
) -> None:
    """Both use the `.pub` suffix, and `free_revision` avoids the clash.

    Habitat overwrites the file or fails later.
    """
    cache.store_pair(BOX)
    with pytest.raises(ConflictError, match="found BOX-PUB-1, expected SIG-PUB-1"):
        cache.store_pair(SIGNING)
    assert not (cache.path / f"acme-{REVISION}.sig.key").exists()
    # 1704164645 is REVISION as a Unix time. It is taken for acme, so the next second is used.
    assert cache.free_revision("acme", 1704164645.0) == "20240102030406"
    assert cache.free_revision("acm", 1704164645.0) == REVISION


def test_concurrent_writers_conflict_only_if_their_keys_differ(cache: KeyCache) -> None:
    keys = [
        generate_signing_pair("acme", REVISION, bytes([number % 2] * 32)) for number in range(8)
    ]
    barrier, outcomes = threading.Barrier(len(keys)), []

    def write(key: SecretSigningKey) -> None:
        barrier.wait()
        try:
            cache.store(key)
            outcomes.append((key.raw64, True))
        except ConflictError:
            outcomes.append((key.raw64, False))

    threads = [threading.Thread(target=write, args=(key,)) for key in keys]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    stored = cache.latest_secret("acme").raw64
    # Exactly those writers succeeded whose key is the one that was stored.
    assert sorted(outcomes) == sorted((key.raw64, key.raw64 == stored) for key in keys)
    assert len(list(cache.path.iterdir())) == 1


def test_latest_key_lookup_matches_the_exact_name(cache: KeyCache) -> None:
    """Habitat's glob `foo-*` also finds the keys of foo-bar."""
    for name, revision in [
        ("foo", "20200101000000"),
        ("foo", "20210101000000"),
        ("foo-bar", "20220101000000"),
        ("fo", "20230101000000"),
    ]:
        cache.store_pair(generate_signing_pair(name, revision))
    assert str(cache.latest_secret("foo").key) == "foo-20210101000000"
    assert str(cache.latest_public("foo").key) == "foo-20210101000000"
    with pytest.raises(NotFoundError) as caught:
        cache.latest_secret("bar")
    assert "stead origin key generate bar" in caught.value.next


def test_the_latest_signing_key_is_never_an_encryption_key(cache: KeyCache) -> None:
    """A newer box key with the same suffix is passed over."""
    cache.store_pair(generate_signing_pair("acme", "20200101000000"))
    cache.store_pair(generate_box_pair("acme", "20210101000000"))
    assert cache.latest_public("acme").key.revision == "20200101000000"
    assert cache.latest("acme", KeyKind.BOX_PUBLIC).key.revision == "20210101000000"
    with pytest.raises(NotFoundError, match="BOX-PUB-1"):
        cache.public(KeyName("acme", "20210101000000"))


def test_other_revision_of_a_trusted_key_is_not_trusted(cache: KeyCache) -> None:
    cache.store(SIGNING.public)
    assert cache.public(SIGNING.key) == SIGNING.public
    with pytest.raises(NotFoundError) as caught:
        cache.public(KeyName("acme", "20240102030406"))
    assert "stead origin key download acme" in caught.value.next


def test_a_cache_that_does_not_exist_is_empty(cache: KeyCache) -> None:
    """Reading does not create the directory."""
    assert cache.list() == []
    with pytest.raises(NotFoundError):
        cache.latest_secret("acme")
    assert not cache.path.exists()


@pytest.mark.parametrize("mode", [0o440, 0o404, 0o644, 0o410])
def test_a_secret_key_that_others_can_read_is_refused(cache: KeyCache, mode: int) -> None:
    """The suggested command fixes the permissions."""
    path = cache.store(SIGNING)
    path.chmod(mode)
    with pytest.raises(TrustError) as caught:
        cache.latest_secret("acme")
    assert caught.value.next == f"chmod 0400 {path}"
    subprocess.run(["/bin/sh", "-c", caught.value.next], check=True)
    assert cache.latest_secret("acme") == SIGNING


def test_a_secret_key_that_is_a_symbolic_link_is_refused(cache: KeyCache, tmp_path: Path) -> None:
    """Whoever controls the link could choose the signing key."""
    path = cache.store(SIGNING)
    path.rename(tmp_path / "elsewhere")
    path.symlink_to(tmp_path / "elsewhere")
    with raises_error("trust", reason="symlink"):
        cache.latest_secret("acme")


def test_a_key_file_that_contains_another_key_is_refused(cache: KeyCache) -> None:
    """Otherwise a renamed key file would be trusted for another origin."""
    cache.store(SIGNING.public)
    (cache.path / f"acme-{REVISION}.pub").rename(cache.path / f"victim-{REVISION}.pub")
    with raises_error("trust", reason="other_key"):
        cache.public(KeyName("victim", REVISION))


def test_hint_does_not_suggest_chmod_for_a_shared_directory(cache: KeyCache) -> None:
    """`chmod 0700 /tmp` would break the host, so the hint suggests another directory."""
    cache.store(SIGNING.public)
    cache.path.chmod(0o1777)
    with raises_error("trust", thing=f"key cache {cache.path}") as caught:
        cache.latest_public("acme")
    assert "chmod" not in caught.value.next
    assert "--cache-key-path" in caught.value.next


def test_a_cache_that_others_can_write_to_is_refused(cache: KeyCache) -> None:
    """A user who can add a public key can sign packages."""
    cache.store_pair(SIGNING)
    cache.path.chmod(0o777)
    for read in (cache.latest_secret, cache.latest_public):
        with raises_error("trust", thing=f"key cache {cache.path}"):
            read("acme")
    with raises_error("trust", thing=f"key cache {cache.path}"):
        cache.public(SIGNING.key)


@pytest.mark.timeout(20)
def test_a_pipe_or_directory_in_place_of_a_key_is_refused(cache: KeyCache) -> None:
    """Opening the FIFO must not block."""
    cache.store(RING)
    os.mkfifo(cache.path / f"acme-{REVISION}.pub")
    (cache.path / f"acme-{REVISION}.sig.key").mkdir()
    with raises_error("format", reason="not_a_file"):
        cache.latest_public("acme")
    with pytest.raises(SteadError):
        cache.latest_secret("acme")


def test_the_list_shows_every_key_and_what_is_wrong_with_it(cache: KeyCache) -> None:
    """A damaged key is listed with its problem. Unrelated files are skipped."""
    cache.store_pair(SIGNING)
    cache.store(RING)
    for name, text in [
        ("odd", "NONSENSE-12\nodd-20240102030405\n\nAAAA"),
        ("pair", generate_signing_pair("pair", REVISION).public.text()),
    ]:
        (cache.path / f"{name}-{REVISION}.pub").write_text(text)
    # This secret key does not match the public key that was just written.
    cache.store(generate_signing_pair("pair", REVISION))
    (cache.path / "README").write_text("not a key")
    (cache.path / ".pair-20240102030405.pub").write_text("not a key")
    rows = [
        (str(entry.key), entry.kind, bool(entry.fingerprint), entry.problem[:26])
        for entry in cache.list()
    ]
    assert rows == [
        (f"acme-{REVISION}", KeyKind.SIGNING_PUBLIC, True, ""),
        (f"acme-{REVISION}", KeyKind.SIGNING_SECRET, True, ""),
        (f"home-{REVISION}", KeyKind.RING, True, ""),
        (f"odd-{REVISION}", None, False, "line 1: 'NONSENSE-12' is n"),
        (f"pair-{REVISION}", KeyKind.SIGNING_PUBLIC, True, ""),
        (f"pair-{REVISION}", KeyKind.SIGNING_SECRET, True, "its public key file contai"),
    ]


@pytest.mark.parametrize(
    ("damage", "message"),
    [
        (lambda key: key.split("\n")[3], "line 1: is not a known key type"),
        (lambda key: key.replace("\n", "\\n"), "line 1: contains literal"),
        (lambda key: f'"{key}"', "line 1: begins with a quotation mark"),
        (lambda key: key.split("\n")[3] + key, "line 1: is not a known key type"),
        (lambda key: f"SYM-SEC-1\n{key.split(chr(10))[3]}\n\n\n", "line 2: is not"),
        (lambda key: key[:-9] + "\n" + key[-9:], "line 4: is not base64"),
        (lambda key: key.replace("\n", " "), "line 1: is not a known key type"),
    ],
)
def test_parse_error_does_not_leak_key_material(damage: Callable[[str], str], message: str) -> None:
    """Errors reach terminals and logs. The cases mimic how tools mangle multi-line values."""
    text = generate_ring_key("home", REVISION, bytes(range(32))).text()
    secret = text.split("\n")[3]
    with pytest.raises(FormatError, match=message) as caught:
        parse_key(damage(text))
    traceback_text = "".join(traceback.format_exception(caught.value))
    assert not any(secret[start : start + 8] in traceback_text for start in range(len(secret) - 8))


def test_the_cache_is_chosen_by_option_then_environment_then_root() -> None:
    """Habitat's variable is used if Stead's is not set."""
    root, environ = Root(Path("/hab")), {"STEAD_KEYS": "/a", "HAB_CACHE_KEY_PATH": "/b"}
    assert KeyCache.choose(root, environ, "/c").path == Path("/c")
    assert KeyCache.choose(root, environ).path == Path("/a")
    assert KeyCache.choose(root, {"HAB_CACHE_KEY_PATH": "/b"}).path == Path("/b")
    assert KeyCache.choose(root, {}).path == Path("/hab/cache/keys")


def test_a_public_key_has_32_bytes() -> None:
    """The constructor checks the length, as the parser does."""
    with pytest.raises(FormatError, match="31 bytes"):
        PublicSigningKey(SIGNING.key, bytes(31))
