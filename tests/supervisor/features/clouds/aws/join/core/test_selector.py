"""Tests for parsing the instance selector in `--join ec2:SELECTOR`."""

import pytest

from steadlib.errors import UsageError
from supervisor.features.clouds.aws.join.core.selector import AddressKind, Selector, parse_selector

ROLE = "arn:aws:iam::123456789012:role/stead"


@pytest.mark.parametrize(
    ("text", "selector"),
    [
        ("tag:ring=prod", Selector(tags=(("ring", "prod"),))),
        ("tag:ring=prod, tag:a:b=c=d", Selector(tags=(("ring", "prod"), ("a:b", "c=d")))),
        ("asg", Selector(own_group=True)),
        ("asg:web-1", Selector(tags=(("aws:autoscaling:groupName", "web-1"),))),
        (
            f"tag:ring=prod,region=eu-west-1,region=us-gov-east-1,role={ROLE},external-id=x-1,address=public,port=7000",
            Selector(
                tags=(("ring", "prod"),),
                regions=("eu-west-1", "us-gov-east-1"),
                roles=(ROLE,),
                external_id="x-1",
                address=AddressKind.PUBLIC,
                port=7000,
            ),
        ),
    ],
)
def test_valid_selector_is_parsed(text, selector):
    assert parse_selector(text) == selector


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "'' is not one of tag:KEY=VALUE"),
        ("ring=prod", "'ring=prod' is not one of tag:KEY=VALUE"),
        ("tag:ring", "'tag:ring' is not one of"),
        ("tag:=prod", "is not one of"),
        ("asg:", "is not one of"),
        ("region=eu-west-1", "selects no instances"),
        ("asg,region=ireland", "region=ireland is not a region such as eu-west-1"),
        ("asg,role=stead", "role=stead is not the ARN of a role"),
        ("asg,address=elastic", "address=elastic is not one of private, public, ipv6"),
        ("asg,port=0", "port=0 is not a port"),
        ("asg,port=70000", "port=70000 is not a port"),
        ("asg,port=1,port=2", "port= is given twice"),
        ("asg,external-id=x1", "external-id= needs role="),
    ],
)
def test_invalid_selector_is_rejected_with_an_example(text, cause):
    with pytest.raises(UsageError) as caught:
        parse_selector(text)
    assert cause in caught.value.cause
    assert "--join ec2:tag:ring=prod" in caught.value.next


def test_own_auto_scaling_group_becomes_a_tag_filter():
    assert parse_selector("asg,tag:env=live").build_filters("web") == [
        {"Name": "tag:env", "Values": ["live"]},
        {"Name": "tag:aws:autoscaling:groupName", "Values": ["web"]},
    ]
