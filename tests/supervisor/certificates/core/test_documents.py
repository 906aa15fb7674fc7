"""Tests for encoding and validating the certificate records that hosts replicate."""

from __future__ import annotations

from dataclasses import replace

import pytest

from steadlib.errors import FormatError
from steadlib.wire import encode
from supervisor.certificates.core import documents
from supervisor.certificates.core.documents import (
    Authority,
    StoredCertificate,
    covers,
    normalize_domain_name,
)
from supervisor.certificates.core.schedule import (
    CertificateRequest,
    ProblemKind,
    RequestFailure,
    Stage,
)
from supervisor.gossip.messages import Record, RecordVersion
from supervisor.gossip.record_types import classify_key

GROUP, TOKEN = "web.default", "a" * 43


def make_record(key: str, body: bytes) -> Record:
    return Record(key, RecordVersion(1, 0), b"", b"", body)


def test_request_round_trips() -> None:
    request = CertificateRequest(
        stage=Stage.ASKING,
        member_id="ab" * 16,
        hostname="web-1",
        changed_at=1e9,
        is_forced=True,
        failures=3,
        problem=RequestFailure(kind=ProblemKind.NAME, reason="wrong", next_step="mend it"),
        retry_delay_s=60.0,
        challenge_responses={TOKEN: f"{TOKEN}.digest"},
        expires_at=2e9,
        issuer="Test",
    )
    key = documents.request_key(GROUP, "*.example.com")
    key_info = classify_key(key)
    assert key_info is not None
    assert key_info.record_type.name == "certificate"
    assert documents.read_request(make_record(key, documents.encode_request(request))) == request


@pytest.mark.parametrize(
    "responses",
    [
        {"../../etc/passwd": "x"},
        {TOKEN: "x" * 1000},
        {TOKEN: b"bytes"},
        {"short": "x"},
        {f"{TOKEN}\n": "x"},
        "text",
        None,
    ],
)
def test_invalid_challenge_responses_are_dropped(responses: object) -> None:
    """Tokens become file names, so a malformed token could point outside the directory."""
    request = documents.read_request(
        make_record("k", encode({"stage": "asking", "answers": responses}))
    )
    assert request is not None
    assert request.challenge_responses == {}


@pytest.mark.parametrize(
    "body",
    [
        b"",
        b"\xc1",
        encode([]),
        encode({}),
        encode({"stage": "later"}),
        encode({"stage": 1, "failures": -1}),
    ],
)
def test_unreadable_record_is_treated_as_a_new_request(body: bytes) -> None:
    assert documents.read_request(make_record("k", body)) == CertificateRequest()
    assert documents.read_authority(make_record("k", body)) is None


def test_authority_url_must_use_https() -> None:
    authority = Authority(directory="https://ca.example.com/dir", email="ops@example.com", by="ann")
    assert documents.read_authority(make_record("k", authority.body())) == authority
    assert (
        documents.read_authority(
            make_record("k", replace(authority, directory="http://ca.example.com/dir").body())
        )
        is None
    )


def test_domain_names_are_normalized_and_validated() -> None:
    assert normalize_domain_name("WWW.Example.com.") == "www.example.com"
    assert normalize_domain_name("bücher.example") == "xn--bcher-kva.example"
    for text in (
        "",
        "localhost",
        "a..b",
        "-a.example",
        "*.*.example.com",
        "a/b.example",
        "a.example\n.b",
        "x" * 64 + ".example",
        "*",
        "a_b.example",
    ):
        with pytest.raises(FormatError):
            normalize_domain_name(text)
    for name in ("*.example.com", "www.example.com"):
        assert documents.decode_file_name(documents.encode_file_name(name)) == name


def test_a_wildcard_covers_one_label() -> None:
    assert covers(["*.example.com"], "www.example.com")
    assert covers(["*.example.com"], "*.example.com")
    assert not covers(["*.example.com"], "example.com")
    assert not covers(["*.example.com"], "a.b.example.com")


def test_secret_that_is_not_a_certificate_is_rejected() -> None:
    stored = StoredCertificate(chain="c", key="k", valid_from=1.0, expires_at=2.0, issuer="i")
    assert documents.parse_stored_certificate(stored.to_json()) == stored
    for text in (
        "password",
        "{}",
        "[]",
        "1",
        '{"chain": 1, "key": "", "begins": 1, "ends": 2, "issuer": ""}',
        stored.to_json().replace("2.0", "-2"),
    ):
        with pytest.raises(FormatError):
            documents.parse_stored_certificate(text)
