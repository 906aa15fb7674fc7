"""Hosts get Stead from an archive: the script of the template installs it, with a small archive in
place of the real one.

`test_debian_host.py` does the same with the real one.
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

from stead.aws.template.archive import render_archive_install
from stead.aws.template.fleet import Fleet
from steadlib.clouds.aws.client import with_aws
from tests.support.aws.fake_aws import Call, Front, MetadataService, query_error

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(shutil.which("curl") is None, reason="needs curl"),
]
PROGRAM = "hab/pkgs/stead/stead/0.1.0/20260101000000/bin/stead"


@pytest.fixture
def archive(tmp_path: Path, aws: Front, imds: MetadataService) -> Path:
    """In the bucket acme-stead. The metadata service has the credentials of a role."""
    program = tmp_path / "made" / PROGRAM
    program.parent.mkdir(parents=True)
    program.write_text("#!/bin/sh\necho stead 0.1.0\n")
    program.chmod(0o755)
    (tmp_path / "made/hab/bin").mkdir()
    (tmp_path / "made/hab/bin/stead").symlink_to(f"{tmp_path}/{PROGRAM}")
    made = tmp_path / "stead.tar.gz"
    with tarfile.open(made, "w:gz") as out:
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
            "s3", "PutObject", Bucket="acme-stead", Key="a/stead.tar.gz", Body=made.read_bytes()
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
    return made


def install(folder: Path, sha256: str, path: str) -> subprocess.CompletedProcess[str]:
    """Run the script below a folder in place of /. CloudFormation has filled in the region."""
    fleet = Fleet(archive="s3://acme-stead/a/stead.tar.gz", archive_sha256=sha256)
    script = (
        render_archive_install(fleet, f"{folder}/opt/stead")
        .replace("-C /", f"-C {folder}")
        .replace("/hab/bin", f"{folder}/hab/bin")
    )
    script = script.replace("${AWS::Region}", "eu-west-1").replace(
        "${AWS::URLSuffix}", "amazonaws.com"
    )
    env = {"PATH": path, "HOME": str(folder)}
    return subprocess.run(
        ["sh", "-c", script],
        env=own_endpoints() | env,
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )


def own_endpoints() -> dict[str, str]:
    """Those of the test, without its credentials."""
    names = (
        "AWS_ENDPOINT_URL",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        "AWS_CONFIG_FILE",
        "AWS_SHARED_CREDENTIALS_FILE",
    )
    return {name: os.environ[name] for name in names}


def signed_by_the_role(call: Call) -> bool:
    """Whether S3 would accept the signature: moto takes any."""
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


def test_curl_signs_with_the_role_and_the_second_time_nothing_is_fetched(
    tmp_path: Path, aws: Front, archive: Path
) -> None:
    """As on Ubuntu, which has no command line of AWS."""
    aws.rules.append(
        lambda call: (
            None
            if call.service != "s3" or signed_by_the_role(call)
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
        done = install(tmp_path, sha256, str(tmp_path / "bin"))
        assert done.returncode == 0, done.stderr
    assert (tmp_path / "opt/stead/bin/stead").readlink() == tmp_path / PROGRAM
    assert aws.calls["s3:GET /acme-stead/a/stead.tar.gz"] == 1


@pytest.mark.skipif(shutil.which("aws") is None, reason="needs AWS's command line")
def test_the_command_line_of_amazon_linux_fetches_it(
    tmp_path: Path, aws: Front, archive: Path
) -> None:
    done = install(tmp_path, hashlib.sha256(archive.read_bytes()).hexdigest(), os.environ["PATH"])
    assert done.returncode == 0, done.stderr
    assert done.stdout == "stead 0.1.0\n"


def test_nothing_of_another_archive_runs(tmp_path: Path, archive: Path) -> None:
    done = install(tmp_path, "0" * 64, "/usr/bin:/bin")
    assert (done.returncode, "does not match the SHA-256 in the template" in done.stderr) == (
        1,
        True,
    )
    assert not (tmp_path / "hab").exists()
    assert not (tmp_path / "opt/stead/bin/stead").exists()
