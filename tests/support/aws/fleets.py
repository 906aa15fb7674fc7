"""Sample options for `stead aws template` that together cover every part of the template.

A `Fleet` holds the options for one set of EC2 hosts.
"""

from __future__ import annotations

from stead.aws.template.options import Fleet
from stead.files.aws_roles import AwsRole
from tests.support.paths import PROJECT

WHEEL = "https://example.org/stead-0.1.0-py3-none-any.whl"
HOST_FILE = (
    '[service.web]\nident = "acme/web"\n\n[config."web.default"]\ngreeting = "${NAME}, \'hello\'"\n'
)
EXISTING_NETWORK = {
    "vpc": "vpc-0123456789abcdef0",
    "subnets": ("subnet-0123456789abcdef0", "subnet-0123456789abcdef1"),
}
ELB_ARN_PREFIX = "arn:aws:elasticloadbalancing:eu-west-1:123456789012"
ARCHIVE = "s3://acme-stead/stead-0.1.0-x86_64-linux.tar.gz"
SHA256 = "0123456789abcdef" * 4
# Release ef783e63 generated tests/released/stack-ef783e63.json and its Terraform module from this.
RELEASED_FLEET = Fleet(
    archive=ARCHIVE,
    archive_sha256=SHA256,
    depot_image="ami-0abcdef1234567890",
    ring="lifecycle",
    port=0,
    zones=2,
    hosts=1,
)
RELEASED_STACK = PROJECT / "tests" / "released" / "stack-ef783e63.json"
FLEETS = {
    "plain": Fleet(wheel=WHEEL),
    "archive": Fleet(
        archive=ARCHIVE,
        archive_sha256=SHA256,
        depot_image="ami-0abcdef1234567890",
        depot_bucket=True,
        depot_database=True,
    ),
    "archive-of-a-server": Fleet(
        archive="https://example.org/stead-0.1.0-aarch64-linux.tar.gz",
        archive_sha256=SHA256,
        arch="arm64",
        image="ubuntu",
    ),
    "image": Fleet(image="/stead/prod/image", depot_image="ami-0abcdef1234567890"),
    "image-and-archive": Fleet(
        image="ami-0abcdef1234567890", archive=ARCHIVE, archive_sha256=SHA256
    ),
    "depot": Fleet(
        wheel="s3://acme-stead/stead-0.1.0-py3-none-any.whl",
        depot_image="ami-0abcdef1234567890",
        host_file=HOST_FILE,
    ),
    "depot-in-s3": Fleet(wheel=WHEEL, depot_image="ami-0abcdef1234567890", depot_bucket=True),
    "depot-without-state": Fleet(
        wheel=WHEEL, depot_image="ami-0abcdef1234567890", depot_bucket=True, depot_database=True
    ),
    "depot-without-state-in-existing-network": Fleet(
        wheel=WHEEL,
        port=0,
        vpc="vpc-0123456789abcdef0",
        subnets=("subnet-0123456789abcdef0", "subnet-0123456789abcdef1"),
        depot_image="ami-0abcdef1234567890",
        depot_bucket=True,
        depot_database=True,
    ),
    "graviton-tls": Fleet(
        wheel=WHEEL,
        arch="arm64",
        image="ubuntu",
        ssh="192.0.2.0/24",
        dns_zone="Z0123456789ABCDEFGHIJ",
        dns_namespace=True,
        certificate="arn:aws:acm:eu-west-1:123456789012:certificate/12345678-1234-1234-1234-123456789012",
    ),
    "all-options-of-hosts": Fleet(
        wheel=WHEEL,
        zones=2,
        scale_cpu=60,
        warm_pool=1,
        max_age_days=14,
        cloudwatch=True,
        notify=("eventbridge", "eventbridge:ops"),
        member_roles=("arn:aws:iam::210987654321:role/members",),
    ),
    "service-roles": Fleet(
        wheel=WHEEL,
        host_file=HOST_FILE,
        service_roles={"web": ("arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess",)},
        existing_service_roles=("arn:aws:iam::123456789012:role/worker",),
    ),
    "roles": Fleet(
        wheel=WHEEL,
        cloudwatch=True,
        roles=(
            AwsRole(name="db", account="123456789012", iam_role="stead.prod.db"),
            AwsRole(
                name="web-2",
                account="123456789012",
                iam_role="stead.prod.web-2",
                numbers={"scale_cpu": 60, "warm_pool": 1},
                service_roles=("arn:aws:iam::123456789012:role/worker",),
            ),
        ),
    ),
    "private": Fleet(wheel=WHEEL, nat_gateways=2),
    "existing-network": Fleet(
        wheel=WHEEL,
        port=0,
        vpc="vpc-0123456789abcdef0",
        subnets=("subnet-0123456789abcdef0",),
        depot_url="https://depot.example.org",
    ),
    "endpoints": Fleet(
        archive=ARCHIVE,
        archive_sha256=SHA256,
        vpc_endpoints=True,
        more_endpoints=("secretsmanager",),
        cloudwatch=True,
        notify=("eventbridge",),
        depot_image="ami-0abcdef1234567890",
        depot_bucket=True,
    ),
    "existing-listener": Fleet(
        wheel=WHEEL,
        **EXISTING_NETWORK,
        listener=f"{ELB_ARN_PREFIX}:listener/app/shop/50dc6c495c0c9188/f2f7dc8efc522ab2",
        listener_hosts=("www.example.org",),
        balancer_source="sg-0123456789abcdef0",
        cloudwatch=True,
        existing_log_group="shop/hosts",
    ),
    "existing-target-group": Fleet(
        wheel=WHEEL,
        **EXISTING_NETWORK,
        existing_target_group=f"{ELB_ARN_PREFIX}:targetgroup/shop/73e2d6bc24d8a067",
        balancer_source="10.0.0.0/16",
    ),
}
