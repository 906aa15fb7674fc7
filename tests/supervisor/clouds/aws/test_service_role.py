"""Real services use their own roles with an unchanged boto3, while moto enforces IAM policies."""

from __future__ import annotations

import importlib.util
import json
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import boto3
import pytest

from hart.root import Root
from hart.runtime.private_view import find_view_obstacle
from steadlib.errors import DeniedError
from steadlib.linux.service_user import list_service_users
from tests import forked
from tests.supervisor.clouds.aws.front import ACCOUNT, Front, MetadataService, forward
from tests.supervisor.real_supervisor import lay_package, supervised

PYTHON = "/usr/bin/python3"  # Unlike the interpreter of the tests, every user can run it.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not Path(PYTHON).exists(), reason="requires root and a system Python"
    ),
]

# The users are real, so their names must not collide with those of another test process.
WEB, OTHER = (f"{name}{os.getpid()}" for name in ("web", "other"))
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
def host_env(aws: Front) -> Iterator[dict[str, str]]:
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


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Root]:
    if obstacle := find_view_obstacle():
        pytest.skip(obstacle)
    root = Root(tmp_path / "root")
    yield root
    for user in list_service_users(root.path / "svc"):
        subprocess.run(["userdel", user], check=True)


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


def test_a_service_gets_only_its_own_role(
    root: Root, aws: Front, imds: MetadataService, host_env: dict[str, str]
) -> None:
    lay_package(root, f"t/{OTHER}/1.0/20260101000000", files=SLEEPER)
    web = lay_package(root, f"t/{WEB}/1.0/20260101000000", files={**SLEEPER, "app.py": APPLICATION})
    copy_boto3(root.package(web))
    other_credentials = root.service(OTHER) / "aws-role" / "credentials.json"
    result_file = root.service(WEB) / "data" / "result"
    with supervised(root, env=host_env) as host:
        # The endpoints keep the application's SDK on loopback. The host's credentials are in the
        # environment of the holder.
        command = (
            f"env AWS_ENDPOINT_URL={aws.url} AWS_EC2_METADATA_SERVICE_ENDPOINT={imds.url} {PYTHON} "
            f"{root.package(web)}/app.py {get_role_arn('other')} {other_credentials} "
            f"/proc/{host.process.pid}/environ"
        )
        run_hook = f"#!/bin/sh\n{command} > {result_file}\nexec sleep 1000\n"
        (root.package(web) / "hooks" / "run").write_text(run_hook)
        host.load(f"t/{OTHER}", isolate=True, aws_role=get_role_arn("other"))
        pid = host.load(f"t/{WEB}", isolate=True, aws_role=get_role_arn("web"))["pid"]
        host.until("the application has finished", result_file.read_text)
        result = json.loads(result_file.read_text())
        assert_has_only_own_role(result, WEB)
        assert (imds.asked, imds.tokens) == ({}, {})
        # The file permissions also keep out the services that have no private view.
        assert stat.S_IMODE(other_credentials.stat().st_mode) == 0o640
        assert (other_credentials.owner(), other_credentials.group()) == ("root", f"hab-{OTHER}")

        with pytest.raises(DeniedError):
            host.load(f"t/{WEB}", force=True, aws_role=get_role_arn("foreign"))
        host.kill_supervisor()
        assert host.until_state(WEB, "ready")["pid"] == pid
        done = forked.stead("svc", "exec", f"--root={root.path}", "--plain", WEB, *command.split())
        assert json.loads(done.stdout) == result
    assert host.process.returncode == 0
