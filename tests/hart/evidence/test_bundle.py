"""Tests for attestation bundles, which hold signed statements such as a package's SBOM.

Each line is a DSSE envelope. It is valid only for the package that it names, and only if the
package's origin (publisher) signed it.
"""

from __future__ import annotations

import base64
import hashlib
import json
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.artifact import checksum
from hart.evidence import bundle
from hart.evidence.envelope import PAYLOAD_TYPE, Kind, Subject, sign, signed_bytes
from hart.ident import Ident
from hart.keys.format import KeyName, PublicSigningKey, generate_signing_pair
from steadlib.errors import LimitError, SteadError, TrustError
from tests.support.errors import raises_error
from tests.support.explanations import raises_explained

KEY = generate_signing_pair("acme", "20260102030405", seed=bytes(32))
OTHER_ORIGIN_KEY = generate_signing_pair("evil", "20260102030405", seed=bytes([1]) * 32)
IDENT = Ident.parse("acme/web/1.0/20260102030405")
SUBJECTS = (Subject(name="web.hart", digests={"sha256": "aa", "new": "1"}),)
DIGESTS = {("sha256", "aa")}
SIGNED_SBOM = sign(Kind.SBOM, SUBJECTS, {"bomFormat": "CycloneDX"}, KEY)


def trust(name: KeyName) -> PublicSigningKey:
    return {KEY.key: KEY.public, OTHER_ORIGIN_KEY.key: OTHER_ORIGIN_KEY.public}[name]


def verify_bundle(data: bytes) -> bundle.Evidence:
    return bundle.verify(data, IDENT, DIGESTS, trust, thing="evidence")


def test_signed_bytes_follow_the_dsse_specification() -> None:
    assert (
        signed_bytes("http://example.com/HelloWorld", b"hello world")
        == b"DSSEv1 29 http://example.com/HelloWorld 11 hello world"
    )
    envelope = json.loads(SIGNED_SBOM)
    signature = base64.b64decode(envelope["signatures"][0]["sig"])
    payload = base64.b64decode(envelope["payload"])
    assert KEY.public.open(signature + signed_bytes(PAYLOAD_TYPE, payload))


def test_lines_of_other_tools_and_signers_are_ignored() -> None:
    """The bundle format requires readers to skip such lines."""
    foreign_lines = [
        b"{}",
        b"not json",
        b"\xff",
        b'{"payloadType":"x","payload":"","signatures":[]}',
        sign(Kind.SBOM, SUBJECTS, {}, OTHER_ORIGIN_KEY).strip(),
    ]
    evidence = verify_bundle(b"\n".join([*foreign_lines, SIGNED_SBOM]))
    assert [(statement.kind, statement.key) for statement in evidence.statements] == [
        (Kind.SBOM, KEY.key)
    ]


def test_tampered_or_unrelated_attestation_is_rejected() -> None:
    forged = json.loads(SIGNED_SBOM)
    forged["payload"] = base64.b64encode(
        base64.b64decode(forged["payload"]).replace(b"CycloneDX", b"CycloneDY")
    ).decode()
    with raises_error("trust", reason="invalid_signature"):
        verify_bundle(json.dumps(forged).encode())
    with pytest.raises(TrustError, match="a different package"):
        verify_bundle(
            sign(Kind.SBOM, (Subject(name="web.hart", digests={"sha256": "bb"}),), {}, KEY)
        )
    with pytest.raises(TrustError, match="no attestation"):
        verify_bundle(sign(Kind.SBOM, SUBJECTS, {}, OTHER_ORIGIN_KEY))


@given(st.binary(max_size=300), st.integers(0, len(SIGNED_SBOM) - 1))
def test_corrupted_bundle_is_refused_or_has_the_signed_content(noise: bytes, offset: int) -> None:
    for data in (noise, SIGNED_SBOM[:offset] + noise[:1] + SIGNED_SBOM[offset + 1 :]):
        try:
            evidence = verify_bundle(data)
        except SteadError:
            continue
        assert evidence == verify_bundle(SIGNED_SBOM)


def test_merge_removes_duplicates_and_limits_the_count() -> None:
    second = sign(Kind.TESTS, SUBJECTS, {}, KEY)
    assert bundle.merge(SIGNED_SBOM, SIGNED_SBOM + second, thing="x") == SIGNED_SBOM + second
    with pytest.raises(LimitError):
        # A bundle may have at most 100 lines.
        bundle.merge(b"", b"".join(b"%d\n" % number for number in range(101)), thing="x")


def test_bundle_of_a_stead_format_artifact_is_found_in_the_parent_directory(tmp_path: Path) -> None:
    """A build puts the artifact in Stead's format into the subdirectory `stead`.

    `beside` returns the path of an artifact's bundle, and `of_artifact` reads the bundle.
    """
    (tmp_path / "stead").mkdir()
    bundle.beside(tmp_path / "web.hart").write_bytes(SIGNED_SBOM)
    assert bundle.of_artifact(tmp_path / "stead/web.hart") == SIGNED_SBOM
    assert bundle.of_artifact(tmp_path / "other.hart") is None


def test_an_attestation_is_bound_to_the_digests_of_a_file(tmp_path: Path) -> None:
    path = tmp_path / "web.hart"
    path.write_bytes(b"package")
    digests = bundle.digests_of(path)
    assert dict(digests) == {
        "sha256": hashlib.sha256(b"package").hexdigest(),
        "blake2b_256": checksum(path),
    }
    signed = sign(Kind.TESTS, (bundle.subject(path.name, digests),), {}, KEY)
    evidence = bundle.verify(SIGNED_SBOM + signed, IDENT, digests, trust, thing="evidence")
    assert (evidence.ident, evidence.of(Kind.SBOM), len(evidence.of(Kind.TESTS))) == (IDENT, (), 1)
    with raises_explained("trust", IDENT, thing="evidence"):
        verify_bundle(signed)


def test_the_limit_applies_to_each_bundle_and_to_their_union() -> None:
    full = b"".join(b"%d\n" % number for number in range(bundle.EVIDENCE_DOCUMENTS_MAX))
    assert bundle.merge(full, full, thing="x") == full
    for first, second in ((full, b"more"), (full * 2, b""), (b"", full * 2)):
        with raises_explained("limit", thing="x", has_advice=False):
            bundle.merge(first, second, thing="x")
    with raises_explained("limit", thing="evidence", has_advice=False):
        verify_bundle(full * 2)


def test_a_bundle_may_reach_its_size_limit_but_not_exceed_it(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(bundle, "ATTESTATIONS_MAX", len(SIGNED_SBOM))
    assert verify_bundle(SIGNED_SBOM)
    path = tmp_path / "bundle"
    path.write_bytes(SIGNED_SBOM + b"\n")
    with raises_error("limit"):
        verify_bundle(path.read_bytes())
    with raises_error("limit"):
        bundle.read_file(path)
