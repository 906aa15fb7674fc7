"""Internationalized domain names get the ASCII form that browsers request."""

from __future__ import annotations

import pytest

from steadlib.errors import FormatError
from supervisor.certificates.core.documents import normalize_domain_name
from supervisor.model.groups.web_table import parse_domain

for_each_parser = pytest.mark.parametrize(
    "parse",
    [normalize_domain_name, lambda text: parse_domain(text, "web")],
    ids=["certificate", "route"],
)


@for_each_parser
@pytest.mark.parametrize(
    ("domain", "expected"),
    [
        ("straße.example", "xn--strae-oqa.example"),
        ("*.Straße.example.", "*.xn--strae-oqa.example"),
        ("βόλος.example", "xn--nxasmm1c.example"),
        ("BÜCHER.Example", "xn--bcher-kva.example"),
        ("bu\u0308cher\u3002example", "xn--bcher-kva.example"),
        ("i❤.example", "xn--i-7iq.example"),
        ("XN--strae-oqa.example", "xn--strae-oqa.example"),
    ],
)
def test_a_domain_is_encoded_as_browsers_encode_it(parse, domain: str, expected: str) -> None:
    assert parse(domain) == expected


@for_each_parser
@pytest.mark.parametrize(
    "domain", ["a\u200db.example", "ß❤.example", "ü..example", "ü b.example", f"{'ü' * 64}.example"]
)
def test_invalid_domain_is_rejected_rather_than_altered(parse, domain: str) -> None:
    with pytest.raises(FormatError):
        parse(domain)
