"""Tests of which hosts may read the private key of a project's TLS certificate."""

from __future__ import annotations

import pytest

from stead.plan.tls_key_rules import choose_hosts, list_certificate_names
from supervisor.certificates.messages import CertificateUser

ISOLATED = CertificateUser(group="api.default", members=["b", "c"], is_isolated=True)
NOT_ISOLATED = CertificateUser(group="blog.default", members=["d"], is_isolated=False)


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
        pytest.param(
            True, [ISOLATED, NOT_ISOLATED], None, "abcd", None, id="one user is not isolated"
        ),
        pytest.param(True, [ISOLATED], "bc", "bc", "abc", id="joins a restricted domain"),
        pytest.param(True, [NOT_ISOLATED], "ab", "ab", "ab", id="a claim lifts no restriction"),
        pytest.param(True, [ISOLATED], None, "ab", "ab", id="a claim adds no reader"),
        pytest.param(
            True, [NOT_ISOLATED], "abd", "ab", "ab", id="a forged restriction adds no reader"
        ),
    ],
)
def test_key_is_restricted_to_hosts_of_isolated_projects_that_use_it(
    is_isolated, other_users, allowed, readers, expected
) -> None:
    """Each letter is a host, and None means that there is no restriction.

    The project runs on a and b. `other_users` are other services that claim the domain, `allowed`
    is the current restriction, and `readers` are the hosts that can already read the key.
    """
    chosen = choose_hosts(
        project_hosts=set("ab"),
        is_isolated=is_isolated,
        other_users=other_users,
        allowed=allowed and set(allowed),
        readers=readers and set(readers),
    )
    assert chosen == (expected and set(expected))
