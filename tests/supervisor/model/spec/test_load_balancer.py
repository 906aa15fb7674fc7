"""Tests for parsing load balancer references of the form KIND:NAME[,OPTION=VALUE]."""

import pytest

from steadlib.errors import FormatError
from supervisor.model.spec.format import read_spec, unknown_values_warning, unreadable_reason
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.spec import ReconcileAction, ServiceSpec, reconcile

ARN = (
    "aws-target-group:arn:aws:elasticloadbalancing:eu-west-1:123456789012:targetgroup/web/"
    "0123456789abcdef"
)


def test_name_or_arn_is_parsed_with_options():
    balancer = LoadBalancer.parse(f"{ARN},port=http,drain=30")
    assert str(balancer) == f"{ARN},drain=30,port=http"
    assert (balancer.option("port"), balancer.option("role"), balancer.drain_s) == (
        "http",
        "",
        30.0,
    )
    assert LoadBalancer.parse("aws-target-group:web").drain_s == 60.0  # The default.


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("web", "unknown load balancer type"),
        ("aws-target-group:", "is not KIND:NAME"),
        ("aws-target-group:my web", "is not KIND:NAME"),
        ("aws-target-group:web,prot=80", "unknown key 'prot'"),
        ("aws-target-group:web,port", "port needs one value"),
        ("aws-target-group:web,port=1,port=2", "port needs one value"),
        ("aws-target-group:web,port=80800", "is not a port from 1 to 65535"),
        ("aws-target-group:web,drain=soon", "is not a number"),
        ("aws-target-group:web,drain=nan", "is not a number from 0 to 86400"),
        ("aws-target-group:web,address=web-1", "is not an IP address"),
        ("aws-route53:www.example.org", "is not KIND:NAME"),
        ("aws-route53:Z1/www.example.org,weight=1.5", "is not a number from 0 to 255"),
        ("aws-route53:Z1/www.example.org,type=CNAME", "is not one of A, AAAA"),
    ],
)
def test_invalid_reference_is_rejected_with_an_explanation(text, message):
    with pytest.raises(FormatError, match=message):
        LoadBalancer.parse(text)


def test_changing_the_load_balancer_needs_no_restart():
    before, after = (
        ServiceSpec.parse(
            f'ident = "t/web"\nload_balancers = ["aws-target-group:{name}"]', thing="it"
        )
        for name in "ab"
    )
    assert reconcile(before, after).action is ReconcileAction.ADOPT_SPEC


def test_unknown_balancer_type_does_not_block_the_service():
    """The entry stays in the spec for a newer version that supports it."""
    text = 'ident = "t/web"\nload_balancers = ["aws-target-group:web", "later-kind:x"]\n'
    spec = read_spec(text, subject="it")
    assert [str(balancer) for balancer in spec.load_balancers] == ["aws-target-group:web"]
    assert unreadable_reason(spec) == ""
    assert "later-kind:x" in unknown_values_warning(spec)
    assert "later-kind:x" in spec.render()
