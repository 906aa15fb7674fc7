"""Compatibility tests against package files and keys that Chef Habitat produced.

The README in tests/vectors describes the files.
"""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from hart import artifact
from hart.ident import Ident
from hart.keys.cache import KeyCache, SecretBoxKey, SecretSigningKey, parse_key
from steadlib.errors import FormatError, TrustError
from tests.support.paths import VECTORS

VALID_ARTIFACTS = sorted((VECTORS / "hart").glob("neurosis-*.hart")) + sorted(
    (VECTORS / "hart").glob("happyhumans-*.hart")
)
KEYS = [path for path in sorted((VECTORS / "keys").iterdir()) if "invalid" not in path.name]
INVALID_KEYS = sorted((VECTORS / "keys").glob("*invalid-version*"))


def get_file_name(path: Path) -> str:
    return path.name


@pytest.fixture
def cache(tmp_path: Path) -> KeyCache:
    cache = KeyCache(tmp_path / "keys")
    for path in KEYS:
        cache.store(parse_key(path.read_bytes()))
    return cache


def test_all_vector_files_are_present() -> None:
    """A glob that finds nothing would pass every test below."""
    assert len(VALID_ARTIFACTS) == 4
    assert len(KEYS) == 11
    assert len(INVALID_KEYS) == 3


@pytest.mark.parametrize("path", VALID_ARTIFACTS, ids=get_file_name)
def test_habitats_artifacts_verify(path: Path, cache: KeyCache) -> None:
    """Verification leaves the stream at the start of the xz payload."""
    with path.open("rb") as stream:
        verified = artifact.verify(stream, cache.public, thing=path.name)
        assert stream.read(6) == b"\xfd7zXZ\x00"
    assert verified.size == path.stat().st_size - verified.header.payload_offset
    origin, package = path.name.split("-")[:2]
    artifact.authorise_key(verified.header.key, Ident(origin, package))


@pytest.mark.parametrize("path", VALID_ARTIFACTS, ids=get_file_name)
def test_signing_habitats_payloads_again_gives_the_same_bytes(
    path: Path, cache: KeyCache, tmp_path: Path
) -> None:
    """Stead's and Habitat's `.hart` files are identical."""
    data = path.read_bytes()
    with path.open("rb") as stream:
        header = artifact.read_header(stream)
    payload, out, key = (
        tmp_path / "payload",
        tmp_path / "out.hart",
        cache.latest_secret(header.key.name),
    )
    payload.write_bytes(data[header.payload_offset :])
    artifact.sign_payload(payload, out, key)
    assert out.read_bytes() == data
    assert artifact.sign_bytes(payload.read_bytes(), key) == data


def test_the_checksum_is_what_habitat_computes() -> None:
    """The expected BLAKE2b-256 digest comes from Habitat's own test suite."""
    path = VECTORS / "hart" / "happyhumans-possums-8.1.4-20160427165340-x86_64-linux.hart"
    assert (
        artifact.checksum(path)
        == "74d368d3642721b5045929845f6a1146fad50c7ecab7ab547603965e45a29a82"
    )


def test_verify_refuses_a_repacked_payload_under_an_old_header(cache: KeyCache) -> None:
    """This Habitat fixture has a valid header and signature but a different payload."""
    path = next((VECTORS / "hart").glob("unhappyhumans-*.hart"))
    with path.open("rb") as stream:
        header = artifact.read_header(stream)
        message = cache.public(header.key).open(header.signature)
        with pytest.raises(TrustError, match="corrupt or was tampered with") as caught:
            artifact.verify(stream, cache.public, thing=path.name)
    assert caught.value.data["signed"] == message.decode()


def test_a_corrupt_artifact_is_refused_at_its_key_name(cache: KeyCache) -> None:
    with (
        (VECTORS / "hart" / "bogus_and_corrupt.hart").open("rb") as stream,
        pytest.raises(FormatError, match=r"line 2: .*not-valid-ident"),
    ):
        artifact.verify(stream, cache.public, thing="bogus")


@pytest.mark.parametrize("path", KEYS, ids=get_file_name)
def test_habitats_keys_parse_and_are_stored_under_their_names(path: Path, cache: KeyCache) -> None:
    """The stored file equals Habitat's, apart from any trailing newline in the fixture."""
    key = parse_key(path.read_bytes())
    assert key.key.file_name(key.kind) == path.name
    assert (cache.path / path.name).read_bytes() == path.read_bytes().rstrip(b"\n")


@pytest.mark.parametrize(
    "path",
    [path for path in KEYS if path.name.endswith((".sig.key", ".box.key"))],
    ids=get_file_name,
)
def test_secret_key_matches_its_public_key_file(path: Path) -> None:
    secret = parse_key(path.read_bytes())
    assert isinstance(secret, SecretSigningKey | SecretBoxKey)
    assert parse_key((path.parent / f"{secret.key}.pub").read_bytes()) == secret.public


@pytest.mark.parametrize("path", INVALID_KEYS, ids=get_file_name)
def test_keys_with_an_unknown_tag_are_refused(path: Path, tmp_path: Path) -> None:
    """Both the parser and the cache listing report the tag."""
    with pytest.raises(FormatError, match="NONSENSE-1"):
        parse_key(path.read_bytes())
    shutil.copy(path, tmp_path / path.name)
    (tmp_path / path.name).chmod(0o400)
    [entry] = KeyCache(tmp_path).list()
    assert "NONSENSE-1" in entry.problem
