"""The decisions of plans/postgresql about synchronous standbys, which need no server."""

import shlex
import subprocess
from itertools import combinations

import pytest

from tests.support.paths import PROJECT

FUNCTIONS = PROJECT / "plans/postgresql/config/quorum.sh"


def run(script):
    command = ["sh", "-euc", f". {shlex.quote(str(FUNCTIONS))}\n{script}"]
    return subprocess.check_output(command, text=True).splitlines()


@pytest.mark.parametrize(
    ("call", "expected"),
    [
        ("choose_mode", "adaptive 1"),
        ("choose_mode ''", "asynchronous 0"),
        ("choose_mode '*'", "strict 1"),
        ("choose_mode 'any 2 ( * )'", "strict 2"),
        ("choose_mode 'ANY 1 (walreceiver)'", "strict 1"),
        ("choose_mode 'FIRST 1 (outside)'", "asynchronous 0"),
        ("choose_standbys adaptive 1 'b c' 'b c d'", "2 b c"),
        ("choose_standbys adaptive 1 '' 'b c'", "1"),
        ("choose_standbys strict 1 b 'b c'", "2 b"),
        ("choose_standbys strict 2 b 'b c'", "3 b c"),
        ("choose_standbys strict 1 '' ''", "1"),
        ("choose_standbys asynchronous 0 b 'b c'", "1 b"),
        ("format_standbys 2 'b c'", "ANY 1 (stead_m_b,stead_m_c)"),
        ("format_standbys 1 b; echo", ""),
        ("bound_slots 31999 30000", "8000"),
        ("bound_slots 31999 5000", "2000"),
        ("bound_slots 31999 1500", "0"),
    ],
)
def test_decision(call, expected):
    assert run(call) == [expected]


def list_subsets(members):
    return [set(group) for size in range(len(members) + 1) for group in combinations(members, size)]


def list_holders(copies, members):
    """Return each set of members that may be the only ones with a commit."""
    return [holders for holders in list_subsets(sorted(members)) if len(holders) >= copies]


def quote(members):
    return shlex.quote(" ".join(sorted(members)))


CLAIMS = [
    (copies, members) for members in list_subsets("abc") for copies in range(1, len(members) + 1)
]


def test_the_responding_members_suffice_exactly_if_no_commit_can_be_elsewhere():
    cases = [(claim, found) for claim in CLAIMS for found in list_subsets("abcd")]
    results = run(
        "\n".join(
            f"has_every_commit {copies} {quote(members)} {quote(found)} && echo True || echo False"
            for (copies, members), found in cases
        )
    )
    assert results == [
        str(all(holders & found for holders in list_holders(*claim))) for claim, found in cases
    ]


def test_the_weaker_claim_is_true_for_the_commits_before_and_after_a_change():
    changes = list(combinations(CLAIMS, 2))
    results = run(
        "\n".join(
            f"weaken_claim {old[0]} {quote(old[1])} {new[0]} {quote(new[1])}"
            for old, new in changes
        )
    )
    for (old, new), result in zip(changes, results, strict=True):
        copies, *members = result.split()
        for holders in (*list_holders(*old), *list_holders(*new)):
            assert len(holders.intersection(members)) >= int(copies)
