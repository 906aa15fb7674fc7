"""Tests for the user data script that installs Stead from an archive in S3.

These tests use a small stub archive. `test_debian_host.py` uses the real one.
"""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

import pytest

from stead.aws.template.archive_install import render_archive_install
from stead.aws.template.options import Fleet
from steadlib.clouds.aws.client import with_aws
from tests.support.aws.fake_aws import AwsProxy, Call, MetadataService, query_error

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl"),
]
PROGRAM = "hab/pkgs/stead/stead/0.1.0/20260101000000/bin/stead"


@pytest.fixture
def archive(tmp_path: Path, aws: AwsProxy, imds: MetadataService) -> Path:
    """Upload a stub archive to S3, and put role credentials in the metadata service."""
    program = tmp_path / "made" / PROGRAM
    program.parent.mkdir(parents=True)
    program.write_text("#!/bin/sh\necho stead 0.1.0\n")
    program.chmod(0o755)
    (tmp_path / "made/hab/bin").mkdir()
    (tmp_path / "made/hab/bin/stead").symlink_to(f"{tmp_path}/{PROGRAM}")
    archive_path = tmp_path / "stead.tar.gz"
    with tarfile.open(archive_path, "w:gz") as out:
        out.add(tmp_path / "made/hab", "hab")
    with_aws(
        lambda aws: aws.call(
            "s3",
            "CreateBucket",
            Bucket="acme-stead",
            CreateBucketConfiguration={"LocationConstraint": "eu-west-1"},
        )
    )
    with_aws(
        lambda aws: aws.call(
            "s3",
            "PutObject",
            Bucket="acme-stead",
            Key="a/stead.tar.gz",
            Body=archive_path.read_bytes(),
        )
    )
    role = {
        "Code": "Success",
        "AccessKeyId": "ASIATEST",
        "SecretAccessKey": "a/secret+",
        "Token": "a/token==",
        "Expiration": "2099-01-01T00:00:00Z",
    }
    imds.values["meta-data/iam/security-credentials/"] = "hosts"
    imds.values["meta-data/iam/security-credentials/hosts"] = json.dumps(role, indent=2)
    return archive_path


def install(directory: Path, sha256: str, path: str) -> subprocess.CompletedProcess[str]:
    """Run the install script with `directory` in place of / and the region filled in."""
    fleet = Fleet(archive="s3://acme-stead/a/stead.tar.gz", archive_sha256=sha256)
    script = (
        render_archive_install(fleet, f"{directory}/opt/stead")
        .replace("-C /", f"-C {directory}")
        .replace("/hab/bin", f"{directory}/hab/bin")
    )
    script = script.replace("${AWS::Region}", "eu-west-1").replace(
        "${AWS::URLSuffix}", "amazonaws.com"
    )
    env = {"PATH": path, "HOME": str(directory)}
    return subprocess.run(
        ["sh", "-c", script],
        env=get_endpoint_variables() | env,
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )


def get_endpoint_variables() -> dict[str, str]:
    """Return the variables that select the fake AWS endpoints, without any credentials."""
    names = (
        "AWS_ENDPOINT_URL",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        "AWS_CONFIG_FILE",
        "AWS_SHARED_CREDENTIALS_FILE",
    )
    return {name: os.environ[name] for name in names}


def is_signed_by_role(call: Call) -> bool:
    """Return whether S3 would accept the request's signature, which moto does not check."""
    from botocore.auth import S3SigV4Auth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    signed = (
        call.headers["authorization"].partition("SignedHeaders=")[2].partition(",")[0].split(";")
    )
    assert {"host", "x-amz-date", "x-amz-content-sha256", "x-amz-security-token"} <= set(signed)
    request = AWSRequest("GET", f"http://{call.headers['host']}{call.action.removeprefix('GET ')}")
    for name in signed:
        request.headers[name] = call.headers[name]
    auth = S3SigV4Auth(Credentials("ASIATEST", "a/secret+", "a/token=="), "s3", "eu-west-1")
    request.context["timestamp"] = call.headers["x-amz-date"]
    request.context["payload_signing_enabled"] = True
    signature = auth.signature(
        auth.string_to_sign(request, auth.canonical_request(request)), request
    )
    return call.headers["authorization"].endswith(signature)


def test_curl_downloads_the_archive_once_with_role_credentials(
    tmp_path: Path, aws: AwsProxy, archive: Path
) -> None:
    """The script falls back to curl on images without the AWS CLI, such as Ubuntu."""
    aws.rules.append(
        lambda call: (
            None
            if call.service != "s3" or is_signed_by_role(call)
            else query_error("SignatureDoesNotMatch", status=403)
        )
    )
    (tmp_path / "bin").mkdir()
    for name in (
        "curl",
        "sh",
        "cat",
        "mkdir",
        "printenv",
        "sed",
        "sha256sum",
        "tar",
        "gzip",
        "rm",
        "ln",
        "readlink",
        "sleep",
    ):
        (tmp_path / "bin" / name).symlink_to(shutil.which(name) or name)
    sha256 = hashlib.sha256(archive.read_bytes()).hexdigest()
    for _ in range(2):
        result = install(tmp_path, sha256, str(tmp_path / "bin"))
        assert result.returncode == 0, result.stderr
    assert (tmp_path / "opt/stead/bin/stead").readlink() == tmp_path / PROGRAM
    assert aws.calls["s3:GET /acme-stead/a/stead.tar.gz"] == 1


@pytest.mark.skipif(shutil.which("aws") is None, reason="needs AWS's command line")
def test_aws_cli_downloads_the_archive_when_available(
    tmp_path: Path, aws: AwsProxy, archive: Path
) -> None:
    result = install(tmp_path, hashlib.sha256(archive.read_bytes()).hexdigest(), os.environ["PATH"])
    assert result.returncode == 0, result.stderr
    assert result.stdout == "stead 0.1.0\n"


def test_archive_with_wrong_checksum_is_not_installed(tmp_path: Path, archive: Path) -> None:
    result = install(tmp_path, "0" * 64, "/usr/bin:/bin")
    assert (result.returncode, "does not match the SHA-256 in the template" in result.stderr) == (
        1,
        True,
    )
    assert not (tmp_path / "hab").exists()
    assert not (tmp_path / "opt/stead/bin/stead").exists()
