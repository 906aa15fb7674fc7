"""A command signs for an agent only the certificate authority (CA) that it has chosen."""

import pytest

from stead.hosts.operations import ChooseAuthority
from stead.hosts.signing import may_sign
from supervisor.certificates.core.documents import AUTHORITIES
from supervisor.model.reverse_proxy import PROXY_GROUP

CHOICE = ChooseAuthority(PROXY_GROUP, "letsencrypt", "", (), (), version=1)
FIELDS = {
    "command": "certificate stage",
    "group": PROXY_GROUP,
    "directory": AUTHORITIES["letsencrypt"],
}


def test_the_chosen_authority_is_signed():
    assert may_sign(CHOICE, FIELDS)


@pytest.mark.parametrize(
    "other",
    [{"command": "certificate authority"}, {"group": "db.default"}, {"directory": "internal"}],
    ids=str,
)
def test_no_other_request_is_signed_for_the_choice(other):
    assert not may_sign(CHOICE, FIELDS | other)
