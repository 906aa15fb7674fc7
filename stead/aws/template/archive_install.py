"""Generate the part of the user data script that installs Stead from a release archive.

The script needs neither Python nor a package index. To download from S3, it uses the AWS CLI, which
Amazon Linux includes. On other systems, curl signs the request with the credentials of the
instance's role. The credentials never appear on a command line, where other users could see them.
The script reads the same environment variables as the AWS tools.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from hashlib import sha256
from typing import Final

from stead.aws.template.elements import Statement
from stead.aws.template.iam_roles import arn
from stead.aws.template.options import S3_ARCHIVE, Fleet

# The hash of an empty request body. Older versions of curl do not add it themselves.
EMPTY_BODY_SHA256: Final = sha256(b"").hexdigest()
RETRY_FUNCTION: Final = """\
retry() { for wait in 5 10 20 40 80; do "$@" && return; sleep "$wait"; done; "$@"; }
"""
FETCH_FROM_WEB: Final = "fetch() {{ curl -fsSL -o {file} '{address}'; }}\n"
# Without the AWS CLI, this reads the role's credentials from the instance metadata service. `ask`
# queries that service, and `part` extracts one field from its JSON response.
FETCH_FROM_S3: Final = """\
fetch() {{
  if command -v aws > /dev/null; then aws s3 cp --only-show-errors --region ${{AWS::Region}} 's3://{bucket}/{key}' {file}; return; fi
  imds=$(printenv AWS_EC2_METADATA_SERVICE_ENDPOINT || echo http://169.254.169.254)/latest
  s3=$(printenv AWS_ENDPOINT_URL_S3 || printenv AWS_ENDPOINT_URL || echo 'https://s3.${{AWS::Region}}.${{AWS::URLSuffix}}')
  token=$(curl -fsS -X PUT -H 'X-aws-ec2-metadata-token-ttl-seconds: 60' "$imds/api/token") || return
  ask() {{ curl -fsS -H "X-aws-ec2-metadata-token: $token" "$imds/meta-data/iam/security-credentials/$1"; }}
  name=$(ask '') && role=$(ask "$name") || return
  part() {{ printf %s "$role" | sed -n 's/.*"'"$1"'" *: *"\\([^"]*\\)".*/\\1/p'; }}
  printf 'user = "%s:%s"\\nheader = "x-amz-security-token: %s"\\n' "$(part AccessKeyId)" "$(part SecretAccessKey)" "$(part Token)" |
    curl -fsS -o {file} --config - --aws-sigv4 'aws:amz:${{AWS::Region}}:s3' -H 'x-amz-content-sha256: {nothing}' "$s3/{bucket}/{key}"
}}
"""  # noqa: E501
INSTALL_SCRIPT: Final = """\
#!/bin/sh
# Installs Stead and starts it. Safe to repeat; output of the first time: /var/log/cloud-init-output.log
set -eu
{retry}\
{fetch}\
if [ "$(cat {stead}/archive 2> /dev/null)" != {sha256} ]; then
  mkdir -p {stead}/bin
  retry fetch || {{ echo 'Stead could not be downloaded from {address}' >&2; exit 1; }}
  echo '{sha256}  {file}' | sha256sum --check --status || {{
    echo 'error: {address} does not match the SHA-256 in the template; check --archive and --sha256' >&2
    exit 1
  }}
  tar {tar_options} {file} -C /
  rm {file}
  ln -sfn "$(readlink /hab/bin/stead)" {stead}/bin/stead
  {stead}/bin/stead --version
  echo {sha256} > {stead}/archive
fi
"""  # noqa: E501
PREINSTALLED_SCRIPT: Final = """\
#!/bin/sh
# Starts Stead. Safe to repeat; output of the first time: /var/log/cloud-init-output.log
set -eu
{stead}/bin/stead --version
"""
INSTALL_NFTABLES: Final = """\
packages() {
  if command -v dnf > /dev/null; then dnf -qy install "$@"; else apt-get -qq update && apt-get -qqy install "$@"; fi
}
command -v nft > /dev/null || retry packages nftables
"""  # noqa: E501


def render_archive_install(fleet: Fleet, install_dir: str) -> str:
    """Return an idempotent script that installs `bin/stead` below the directory `install_dir`.

    If the fleet has no archive, the image must already contain the command.
    """
    if not fleet.archive:
        return PREINSTALLED_SCRIPT.format(stead=install_dir)
    file = f"{install_dir}/archive.tar.gz"
    fetch = FETCH_FROM_WEB.format(file=file, address=fleet.archive)
    if match := S3_ARCHIVE.fullmatch(fleet.archive):
        bucket, key = match.groups()
        fetch = FETCH_FROM_S3.format(file=file, bucket=bucket, key=key, nothing=EMPTY_BODY_SHA256)
    return INSTALL_SCRIPT.format(
        retry=RETRY_FUNCTION,
        fetch=fetch,
        stead=install_dir,
        file=file,
        sha256=fleet.archive_sha256,
        address=fleet.archive,
        # `stead apply` may upload several archives as one file, and -i reads all of them.
        tar_options="-xzif" if fleet.own_stack else "-xzf",
    )


def render_archive_python_path(install_dir: str) -> str:
    """Return a shell expression for the path of the archive's Python interpreter."""
    return f"$(readlink -f {install_dir}/bin/stead | sed 's|bin/stead$|stead/bin/python3|')"


def build_archive_statements(fleet: Fleet) -> list[Statement]:
    """Return the IAM statements that let a new host download the archive from S3."""
    if not (match := S3_ARCHIVE.fullmatch(fleet.archive)):
        return []
    bucket, key = match.groups()
    if fleet.own_stack:  # An instance may be starting while the stack gets another bundle.
        key = f"{key.rpartition('/')[0]}/*"
    return [
        {
            "Sid": "Archive",
            "Effect": "Allow",
            "Action": ["s3:GetObject"],
            "Resource": arn(f"s3:::{bucket}/{key}"),
        }
    ]
