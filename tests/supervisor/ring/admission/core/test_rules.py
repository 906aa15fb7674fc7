"""Tests for parsing and matching join rules, which admit hosts to a ring by their AWS identity."""

import pytest

from steadlib.errors import DeniedError, FormatError, LimitError
from supervisor.features.clouds.aws.join.core.rule_matching import (
    HostIdentity,
    ProofKind,
    explain_mismatch,
    find_candidate_rules,
    require_matching_rule,
)
from supervisor.ring.admission.core.rules import HostRule, JoinRules, read_rules

ACCOUNT = "123456789012"
HOST = HostIdentity(
    proof=ProofKind.STS,
    account=ACCOUNT,
    region="eu-west-1",
    role="stead-host",
    instance_id="i-1",
    tags={"ring": "prod"},
    auto_scaling_group="web-1",
)


def make_rule(**values):
    return HostRule(**{"line": 1, "account": ACCOUNT} | values)


@pytest.mark.parametrize(
    ("values", "reason"),
    [
        ({"role": "stead-host"}, ""),
        ({"role": "stead-*"}, ""),
        ({"role": "*"}, ""),
        ({"role": "stead-hos?"}, "the role is stead-host, not stead-hos?"),
        ({"role": "stead"}, "the role is stead-host, not stead"),
        ({"role": "stead.host"}, "the role is stead-host, not stead.host"),
        ({"account": "210987654321", "role": "*"}, f"the account is {ACCOUNT}, not 210987654321"),
        ({"role": "*", "group": "web-*", "tags": {"ring": "prod"}}, ""),
        ({"role": "*", "group": "db-*"}, "the Auto Scaling group is web-1, not db-*"),
        ({"role": "*", "tags": {"ring": "prod", "tier": "*"}}, "the tag tier is unknown, not *"),
        ({"role": "*", "tags": {"ring": "test"}}, "the tag ring is prod, not test"),
        ({"tags": {"ring": "prod"}}, "the rule specifies no role, so it does not apply to aws-sts"),
    ],
)
def test_rule_matches_only_if_all_its_conditions_match(values, reason):
    """An empty reason means a match. The only wildcard is `*`."""
    assert explain_mismatch(make_rule(**values), HOST) == reason


def test_an_identity_document_proves_no_role():
    document = HostIdentity(
        proof=ProofKind.DOCUMENT, account=ACCOUNT, instance_id="i-1", tags={"ring": "prod"}
    )
    assert (
        explain_mismatch(make_rule(role="*"), document)
        == "the rule specifies a role, so it does not apply to aws-instance"
    )
    assert explain_mismatch(make_rule(tags={"ring": "prod"}), document) == ""


def test_tags_are_needed_only_for_rules_that_could_match():
    host_without_tags = HostIdentity(
        proof=ProofKind.STS, account=ACCOUNT, role="stead-host", instance_id="i-1"
    )
    rules = [make_rule(role="db"), make_rule(role="*", tags={"ring": "prod"})]
    assert find_candidate_rules(rules, host_without_tags) == rules[1:]
    assert rules[1].needs_tags
    with pytest.raises(
        DeniedError, match="line 1: the role is stead-host, not db; line 1: the tag ring is unknown"
    ):
        require_matching_rule(rules, host_without_tags)
    with pytest.raises(DeniedError, match="matches no join rule"):
        find_candidate_rules([], host_without_tags)
    assert require_matching_rule(rules, HOST) == rules[1]


def test_rules_file_is_parsed():
    text = f"""# comment
[[host]]
account = "{ACCOUNT}"
role = "stead-host"

[[host]]
account = "{ACCOUNT}"
auto-scaling-group = "web-*"
tags = {{ ring = "prod" }}
lookup-role = "arn:aws:iam::{ACCOUNT}:role/stead/lookup"
"""
    first, second = read_rules(text).hosts
    assert (first.line, first.role, first.needs_tags) == (2, "stead-host", False)
    assert (second.line, second.group, second.tags, second.needs_tags) == (
        6,
        "web-*",
        {"ring": "prod"},
        True,
    )
    assert read_rules("") == JoinRules()


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[[host]]\nrolle = 'a'", "line 2: unknown key rolle; did you mean role?"),
        ("\n[[hosts]]", "line 2: unknown key hosts; did you mean host?"),
        ("[host]\n", "line 1: host is not a list"),
        ("[[host]]\nrole = 'a'", "line 1: account is missing"),
        (
            "[[host]]\naccount = 123456789012",
            "line 2: account must be a non-empty string: put the value in quotes",
        ),
        ("[[host]]\n\naccount = '12'", "line 3: account must be a 12-digit"),
        (f"[[host]]\naccount = '{ACCOUNT}'", "line 1: the rule would admit the whole account"),
        (
            f"[[host]]\naccount = '{ACCOUNT}'\ntags = {{}}",
            "line 1: the rule would admit the whole account",
        ),
        (
            f"[[host]]\naccount = '{ACCOUNT}'\ntags = {{ a = 1 }}",
            "line 3: tags must be a table of strings",
        ),
        (
            f"[[host]]\naccount = '{ACCOUNT}'\nrole = 'a'\nlookup-role = 'a'",
            "line 4: lookup-role must be a role ARN",
        ),
        ("[[host]\n", "line 1, column 7"),
        ("[certificates]\neu-west-1 = 'file.pem'", "line 2: eu-west-1 is not a certificate"),
        ("certificates = 1", "line 1: certificates is not a table"),
    ],
)
def test_parse_error_includes_the_line_number(text, message):
    with pytest.raises(FormatError) as caught:
        read_rules(text, subject="rules.toml")
    assert message in str(caught.value)
    assert str(caught.value).startswith("rules.toml: ")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (
            f"role = 'arn:aws:iam::{ACCOUNT}:role/stead/stead-host'",
            "line 3: role is an ARN: use only the role name, stead-host",
        ),
        ("role = 'stead-host '", "line 3: role has leading or trailing whitespace: use stead-host"),
        ("role = 'stead host'", "line 3: role is not a valid role name"),
        (
            "auto-scaling-group = ' web'",
            "line 3: auto-scaling-group has leading or trailing whitespace",
        ),
        (
            (
                "role = 'a'\n[certificates]\nEU-West-1 = '''-----BEGIN CERTIFICATE-----\nAA\n"
                "-----END CERTIFICATE-----'''"
            ),
            "line 5: EU-West-1 is not a valid region name",
        ),
    ],
)
def test_unmatchable_rule_is_rejected_only_in_a_new_file(text, message):
    """A file that is already stored must still load, so that its other rules keep working."""
    text = f"[[host]]\naccount = '{ACCOUNT}'\n{text}"
    with pytest.raises(FormatError, match=message):
        read_rules(text, is_new=True)
    assert len(read_rules(text).hosts) == 1


def test_rule_count_and_file_size_are_limited():
    """The limits are 100 rules and 60 KiB."""
    with pytest.raises(LimitError):
        read_rules(f"[[host]]\naccount = '{ACCOUNT}'\nrole = 'a'\n" * 101)
    with pytest.raises(LimitError):
        read_rules("#" * 70_000)


def test_pattern_with_many_wildcards_is_matched_quickly():
    host = HostIdentity(proof=ProofKind.STS, account=ACCOUNT, role="-" * 64)
    assert explain_mismatch(make_rule(role="*-" * 12 + "x"), host).startswith("the role is")
