"""Generate the part of the user data script that installs Stead from a wheel.

The images' own Python is too old for Stead, so a pinned micromamba installs one from conda-forge.
The interpreter is kept inside the installation directory, because the depot and the helpers of
services run it as other users, who cannot read root's home directory. It trusts the system's
certificate authorities instead of conda-forge's copy, which nothing would update.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stead.aws.template.archive_install import RETRY_FUNCTION
from stead.aws.template.options import S3_WHEEL, Fleet

PYTHON_SERIES: Final = "3.15"
# tar needs bzip2 to unpack micromamba.
SYSTEM_PACKAGES: Final = ("bzip2", "nftables")
MICROMAMBA_FILE: Final = "micromamba-2.9.0-0.tar.bz2"
# Maps the value of --arch to conda-forge's platform and the SHA-256 of its micromamba. To find a
# newer file and its checksum, run: micromamba search -c conda-forge --platform linux-64 micromamba
MICROMAMBA_PINS: Final = {
    "x86-64": ("linux-64", "8761c382127e6363bd9e0a2451aa3ef90d071a79133f736e2f759a3bf13040dd"),
    "arm64": ("linux-aarch64", "e705ffeed90ce0659eb546e4b1e1028c9eaf0bc9cc854867b19ac5ce0ba5852f"),
}
# The last step creates pip, so an interrupted attempt starts again. micromamba and its downloads
# are not in /run or /tmp, which may be small or forbid execution.
CREATE_VENV: Final = """\
#!/bin/sh
# Installs Stead and starts it. Safe to repeat; output of the first time: /var/log/cloud-init-output.log
set -eu
{retry}\
if [ ! -x {stead}/bin/pip ]; then
  work={stead}/mamba
  rm -rf $work {stead}/python
  mkdir -p $work
  retry curl -fsSL -o $work/archive {url}
  echo "{sha256}  $work/archive" | sha256sum --check --quiet
  tar -xjf $work/archive -C $work bin/micromamba
  retry $work/bin/micromamba create -qy --no-rc -r $work -p {stead}/python -c conda-forge python={series}
  rm -r $work
  ln -sf {ca_bundle} {stead}/python/ssl/cert.pem
  {stead}/python/bin/python -m venv {stead}
fi
"""  # noqa: E501
FETCH_WHEEL: Final = """\
cat > /run/fetch-wheel <<'END'
import botocore.session
client = botocore.session.get_session().create_client("s3", region_name="${{AWS::Region}}")
with open("/run/{file}", "wb") as out:
    out.write(client.get_object(Bucket="{bucket}", Key="{key}")["Body"].read())
END
retry {stead}/bin/pip install --quiet botocore
retry {stead}/bin/python /run/fetch-wheel
"""


def get_channel_url() -> str:
    """Return the URL of conda-forge itself, because instances may not reach the user's mirror."""
    import rattler  # This import is slow.

    return rattler.Channel("conda-forge").base_url.rstrip("/")


def render_wheel_install(fleet: Fleet, install_dir: str, extras: Sequence[str]) -> str:
    """Return an idempotent script that installs `bin/stead` below the directory `install_dir`."""
    platform, sha256 = MICROMAMBA_PINS[fleet.arch]
    text = CREATE_VENV.format(
        retry=RETRY_FUNCTION,
        stead=install_dir,
        url=f"{get_channel_url()}/{platform}/{MICROMAMBA_FILE}",
        sha256=sha256,
        series=PYTHON_SERIES,
        ca_bundle=fleet.os_image.ca_bundle,
    )
    source = fleet.wheel
    if match := S3_WHEEL.fullmatch(fleet.wheel):
        bucket, key = match.groups()
        file_name = key.rpartition("/")[2]
        source = f"file:///run/{file_name}"
        text += FETCH_WHEEL.format(stead=install_dir, bucket=bucket, key=key, file=file_name)
    all_extras = ",".join(("aws", *extras))
    return text + f"retry {install_dir}/bin/pip install --quiet 'stead[{all_extras}] @ {source}'\n"
