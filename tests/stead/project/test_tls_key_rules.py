"""Which hosts may read the key of a project's certificate."""

from __future__ import annotations

import pytest

from stead.project.tls_key_rules import choose_hosts, list_certificate_names
from supervisor.model.messages.certificate import CertificateUser

ISOLATED = CertificateUser(group="api.default", members=["b", "c"], is_isolated=True)
PLAIN = CertificateUser(group="blog.default", members=["d"], is_isolated=False)


def test_a_project_uses_its_domains_and_the_wildcards_that_cover_them() -> None:
    domains = ["www.shop.test", "*.cdn.test", "*", "192.0.2.1"]
    known_names = ["*.shop.test", "*.blog.test", "shop.test"]
    expected = ["*.cdn.test", "*.shop.test", "www.shop.test"]
    assert list_certificate_names(domains, known_names) == expected


@pytest.mark.parametrize(
    ("is_isolated", "other_users", "allowed", "readers", "expected"),
    [
        pytest.param(True, [], None, None, "ab", id="first deployment"),
        pytest.param(True, [], None, "abcd", "ab", id="conversion"),
        pytest.param(True, [], "ac", "ac", "ab", id="other hosts"),
        pytest.param(False, [], "ab", "ab", None, id="isolation is turned off"),
        pytest.param(True, [ISOLATED], None, "abcd", "abc", id="all users are isolated"),
        pytest.param(True, [ISOLATED, PLAIN], None, "abcd", None, id="one user is not isolated"),
        pytest.param(True, [ISOLATED], "bc", "bc", "abc", id="joins a restricted domain"),
        pytest.param(True, [PLAIN], "ab", "ab", "ab", id="a claim lifts no restriction"),
        pytest.param(True, [ISOLATED], None, "ab", "ab", id="a claim adds no reader"),
        pytest.param(True, [PLAIN], "abd", "ab", "ab", id="a forged restriction adds no reader"),
    ],
)
def test_the_hosts_of_a_certificate(is_isolated, other_users, allowed, readers, expected) -> None:
    chosen = choose_hosts(
        project_hosts=set("ab"),
        is_isolated=is_isolated,
        other_users=other_users,
        allowed=allowed and set(allowed),
        readers=readers and set(readers),
    )
    assert chosen == (expected and set(expected))
