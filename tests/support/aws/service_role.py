"""IAM roles, buckets and a sample application for testing per-service AWS roles."""

from __future__ import annotations

import importlib.util
import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest

from tests.support.aws.fake_aws import ACCOUNT, AwsProxy, forward

# This prints the outcome of each attempt, or the class of its error.
APPLICATION = """
import json, os, pathlib, sys
import boto3

def attempt(action):
    try:
        return action()
    except Exception as error:
        return getattr(error, "response", {}).get("Error", {}).get("Code") or type(error).__name__

def read_bucket(name):
    return boto3.client("s3").get_object(Bucket=name, Key="file")["Body"].read().decode()

def use_fallback():
    os.environ["AWS_CONFIG_FILE"] = os.environ["AWS_SHARED_CREDENTIALS_FILE"] = "/dev/null"
    return boto3.Session().get_credentials()

other_role, *other_files = sys.argv[1:]
print(json.dumps({
    "caller": boto3.client("sts").get_caller_identity()["Arn"],
    "region": boto3.Session().region_name,
    "buckets": [attempt(lambda: read_bucket(name)) for name in ("web", "other")],
    "other_role": attempt(
        lambda: boto3.client("sts").assume_role(RoleArn=other_role, RoleSessionName="web")
    ),
    "other_files": [attempt(pathlib.Path(path).read_text) for path in other_files],
    "fallback": attempt(use_fallback),
}))
"""
SLEEPER = {"service.toml": "", "hooks/run": "#!/bin/sh\nexec sleep 1000\n"}
LIBRARIES = ("boto3", "botocore", "dateutil", "jmespath", "s3transfer", "six", "urllib3")


def get_role_arn(name: str) -> str:
    return f"arn:aws:iam::{ACCOUNT}:role/{name}"


def build_policy(**statement: Any) -> str:
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


@pytest.fixture
def host_env(aws: AwsProxy) -> Iterator[dict[str, str]]:
    """Create a role and a bucket for each service, and return the credentials of the host."""
    session = boto3.Session(region_name="us-east-1")
    iam, s3 = session.client("iam"), session.client("s3")
    host_arn = iam.create_user(UserName="host")["User"]["Arn"]
    iam.put_user_policy(
        UserName="host",
        PolicyName="host",
        PolicyDocument=build_policy(Action="sts:AssumeRole", Resource=get_role_arn("*")),
    )
    stranger_arn = f"arn:aws:iam::{ACCOUNT}:user/stranger"
    for name, principal in (("web", host_arn), ("other", host_arn), ("foreign", stranger_arn)):
        trust = build_policy(Action="sts:AssumeRole", Principal={"AWS": principal})
        iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)
        policy = build_policy(Action="s3:GetObject", Resource=f"arn:aws:s3:::{name}/*")
        iam.put_role_policy(RoleName=name, PolicyName=name, PolicyDocument=policy)
        s3.create_bucket(Bucket=name)
        s3.put_object(Bucket=name, Key="file", Body=f"data of {name}".encode())
    key = iam.create_access_key(UserName="host")["AccessKey"]
    # The body is the number of further requests for which moto skips the authorization.
    headers = {"Content-Type": "text/plain"}
    forward(aws.moto_port, "POST", "/moto-api/reset-auth", headers, b"0")
    yield {"AWS_ACCESS_KEY_ID": key["AccessKeyId"], "AWS_SECRET_ACCESS_KEY": key["SecretAccessKey"]}
    forward(aws.moto_port, "POST", "/moto-api/reset-auth", headers, b"inf")


def copy_boto3(destination: Path) -> None:
    """Copy boto3 and its dependencies, without the models of the AWS services that are unused."""

    def list_unused_models(directory: str, names: list[str]) -> list[str]:
        if not directory.endswith("botocore/data"):
            return []
        return [name for name in names if name not in ("s3", "sts") and "." not in name]

    for name in LIBRARIES:
        spec = importlib.util.find_spec(name)
        assert spec is not None
        path = Path(str(spec.origin))
        if spec.submodule_search_locations:
            shutil.copytree(path.parent, destination / name, ignore=list_unused_models)
        else:
            shutil.copy(path, destination)


def assert_has_only_own_role(result: dict[str, Any], service: str) -> None:
    """Check the output of APPLICATION in a service that has the role `web`."""
    assert f":assumed-role/web/{service}.default@" in result["caller"]
    assert result["region"] == "eu-west-1"
    assert result["buckets"] == ["data of web", "AccessDenied"]
    assert result["other_role"] == "AccessDenied"
    assert set(result["other_files"]) <= {"PermissionError", "FileNotFoundError"}
    assert result["fallback"] is None
