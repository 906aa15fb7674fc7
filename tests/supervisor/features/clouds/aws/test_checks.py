"""Tests for the checks that verify AWS resources, such as security groups and S3 buckets."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from supervisor.features.clouds.aws.checks import list_open_ports
from tests.support.aws.fake_aws import AwsProxy
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

CHECKS = """
[aws_security_group]
web = [443, "8000-8100"]
"sg-00000000000000000" = false
default = 22
[aws_s3_bucket]
"shop-data" = { public = false, versioning = true, encryption = "AES256" }
"shop-open" = { public = false }
"shop-none" = false
[aws_iam_role]
web = "read"
nobody = true
[aws_rds_instance]
shop = { engine = "postgres", encrypted = true, public = false }
none = false
"""


def test_only_ports_open_to_the_internet_are_listed() -> None:
    world, office = [{"CidrIp": "0.0.0.0/0"}], [{"CidrIp": "10.0.0.0/8"}]
    rules = [
        {"IpProtocol": "tcp", "FromPort": 443, "ToPort": 443, "IpRanges": world},
        {"IpProtocol": "tcp", "FromPort": 22, "ToPort": 22, "IpRanges": office},
        {"IpProtocol": "udp", "FromPort": 53, "ToPort": 54, "Ipv6Ranges": [{"CidrIpv6": "::/0"}]},
        {"IpProtocol": "-1", "IpRanges": world},
    ]
    assert list_open_ports({"IpPermissions": rules}) == ["443", "53-54/udp", "all"]


@pytest.mark.slow
def test_supervisor_checks_each_aws_resource_type(aws: AwsProxy, tmp_path: Path) -> None:
    boto3 = pytest.importorskip("boto3")

    def client(service: str) -> Any:
        return boto3.client(service, endpoint_url=aws.url, region_name="eu-west-1")

    ec2, s3, iam, rds = map(client, ("ec2", "s3", "iam", "rds"))
    group = ec2.create_security_group(GroupName="web", Description="web")["GroupId"]
    for low, high in ((443, 443), (8000, 8100)):
        ec2.authorize_security_group_ingress(
            GroupId=group, IpProtocol="tcp", FromPort=low, ToPort=high, CidrIp="0.0.0.0/0"
        )
    for name in ("shop-data", "shop-open"):
        s3.create_bucket(Bucket=name, CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    s3.put_bucket_versioning(Bucket="shop-data", VersioningConfiguration={"Status": "Enabled"})
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    s3.put_bucket_encryption(
        Bucket="shop-data", ServerSideEncryptionConfiguration={"Rules": [rule]}
    )
    s3.put_bucket_acl(Bucket="shop-open", ACL="public-read")
    iam.create_role(RoleName="web", AssumeRolePolicyDocument="{}")
    policy_document = json.dumps(
        {
            "Version": "2012-10-17",
            "Statement": [{"Effect": "Allow", "Action": "s3:GetObject", "Resource": "*"}],
        }
    )
    policy = iam.create_policy(PolicyName="read", PolicyDocument=policy_document)["Policy"]["Arn"]
    iam.attach_role_policy(RoleName="web", PolicyArn=policy)
    rds.create_db_instance(
        DBInstanceIdentifier="shop",
        DBInstanceClass="db.t3.micro",
        Engine="postgres",
        StorageEncrypted=True,
        PubliclyAccessible=False,
        AllocatedStorage=20,
        MasterUsername="shop",
        MasterUserPassword="not-secret",
    )

    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")
    with run_supervisor(root) as host:
        host.load("t/web")
        findings = {
            row["check"]: row["found"]
            for row in host.send_command("verify checks", name="web", texts=[CHECKS])["checks"]
        }
    assert {name: text for name, text in findings.items() if text} == {
        "aws_security_group default": "open_to_world []",
        "aws_s3_bucket shop-open": "public true",
        "aws_iam_role nobody": "does not exist",
    }
