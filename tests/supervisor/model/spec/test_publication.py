"""Tests for `--publish`, which specifies who may connect to the ports of an isolated service."""

from dataclasses import replace

import pytest

from hart.ident import Ident
from steadlib.errors import FormatError
from supervisor.model.messages.service import LoadOptions
from supervisor.model.spec.publication import Publication
from supervisor.model.spec.spec import ReconcileAction, ServiceSpec, reconcile

SPEC = ServiceSpec(ident=Ident("t", "db"), isolate=True)


@pytest.mark.parametrize(
    ("text", "normalized", "is_group"),
    [
        ("any", "any", False),
        ("80=any", "80=any", False),
        ("10.1.2.3", "10.1.2.3/32", False),
        ("5432=2001:DB8::/32", "5432=2001:db8::/32", False),
        ("5432=shop.default", "5432=shop.default", True),
    ],
)
def test_a_source_is_normalized(text, normalized, is_group):
    """The syntax is [PORT=]SOURCE, where the source is `any`, a network or a service group."""
    publication = Publication.parse(text)
    assert (str(publication), publication.is_group) == (normalized, is_group)


@pytest.mark.parametrize(
    "text", ["80", "shop", "0=any", "65536=any", "=any", "80=", "10.0.0.1/8", "10.0.0", "fe80::1%a"]
)
def test_an_invalid_value_is_rejected(text):
    with pytest.raises(FormatError):
        Publication.parse(text)


def test_publishing_is_stored_needs_no_restart_and_can_be_cleared():
    spec = LoadOptions(publish=["shop.default", "80=any"]).apply_to(SPEC)
    assert ServiceSpec.parse(spec.render(), thing="spec") == spec != SPEC
    assert reconcile(SPEC, spec).action is ReconcileAction.ADOPT_SPEC
    # Omitting the option keeps the value, and an empty string clears it.
    assert LoadOptions().apply_to(spec) == spec
    assert LoadOptions(publish=[""]).apply_to(spec) == replace(spec, publish=())
