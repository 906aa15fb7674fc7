"""A fake EC2 instance: a Debian container with systemd and cloud-init.

It shares the caller's network namespace.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path

from tests.support.lab.lab import BOOT, find_cgroup_mount
from tests.support.waiting import until

PACKAGES = ("systemd", "cloud-init", "curl", "nftables", "passwd")
# cloud-init reads the user data from the disk, and leaves disks and the network alone.
CLOUD_CONFIG = {
    "datasource_list": ["NoCloud"],
    "network": {"config": "disabled"},
    "cloud_init_modules": ["write-files"],
    "cloud_config_modules": ["runcmd"],
    "cloud_final_modules": ["scripts-user"],
}
FIRST_BOOT = """
: > /etc/machine-id
: > /etc/resolv.conf
echo host > /etc/hostname
echo '127.0.0.1 localhost host' > /etc/hosts
systemctl --quiet mask getty.target console-getty.service systemd-binfmt.service timers.target networking.service
"""  # noqa: E501
# Amazon Linux has dnf and the AWS CLI, but no nftables. The stand-ins accept one command each.
AMAZON_LINUX = r"""
mv /usr/sbin/nft /usr/lib/nft
cat > /usr/bin/dnf <<'END'
#!/bin/sh -e
[ "$*" = '-qy install nftables' ]
echo dnf >> /var/log/stand-ins
cp /usr/lib/nft /usr/sbin/nft
END
cat > /usr/bin/aws <<'END'
#!/bin/sh -e
[ "$1 $2 $3 $4 $5" = 's3 cp --only-show-errors --region eu-west-1' ]
echo aws >> /var/log/stand-ins
curl -fsS --aws-sigv4 aws:amz:eu-west-1:s3 -u t:t -o "$7" "$AWS_ENDPOINT_URL/${6#s3://}"
END
chmod +x /usr/bin/dnf /usr/bin/aws
"""
# cloud-init needs the system's Python, but Stead must work without it.
WITHOUT_PYTHON = "[Service]\nInaccessiblePaths=/usr/bin/python3\n"


class DebianHost:
    """One instance. `disk` holds the files that differ from the root directory `system`."""

    def __init__(self, directory: Path, system: Path) -> None:
        self.directory, self.system, self.disk = directory, system, directory / "changes"
        self._cgroup = Path(f"{find_cgroup_mount()}/stead-ec2-{os.getpid()}")
        self._process: subprocess.Popen[bytes] | None = None

    def launch(self, user_data: str, environment: Mapping[str, str], image: str) -> None:
        """Boot for the first time, after the script `image` has customized the system."""
        variables = " ".join(f"{name}={value}" for name, value in environment.items())
        files = {
            "var/lib/cloud/seed/nocloud/user-data": user_data,
            "var/lib/cloud/seed/nocloud/meta-data": "instance-id: host\n",
            "etc/cloud/cloud.cfg.d/99-test.cfg": json.dumps(CLOUD_CONFIG),
            "etc/cloud/ds-identify.cfg": "policy: enabled\n",
            "etc/systemd/system.conf.d/test.conf": f"[Manager]\nDefaultEnvironment={variables}\n",
            "etc/systemd/system/stead-launch.service.d/test.conf": WITHOUT_PYTHON,
            "etc/systemd/system/stead.service.d/test.conf": WITHOUT_PYTHON
            + "StandardOutput=append:/var/log/stead.log\n",
        }
        for name, text in files.items():
            (self.disk / name).parent.mkdir(parents=True, exist_ok=True)
            (self.disk / name).write_text(text)
        self.boot(FIRST_BOOT + image)

    def boot(self, script: str = "true") -> None:
        # A volatile overlay is mounted only once.
        shutil.rmtree(self.directory / "work", ignore_errors=True)
        for path in (self.directory / "root", self.directory / "work", self._cgroup):
            path.mkdir(exist_ok=True)
        start = (
            f"echo $$ > {self._cgroup}/cgroup.procs; exec unshare --pid --mount --ipc --uts "
            '--cgroup --fork --kill-child sh -ec "$@"'
        )
        command = ["sh", "-ec", start, "sh", BOOT, "sh", self.directory, self.system, script]
        self._process = subprocess.Popen(command, stdin=subprocess.DEVNULL)

    def shut_down(self) -> None:
        """Ask the instance's systemd for an orderly shutdown, and wait for it."""
        assert self._process is not None
        systemd = int(
            Path(f"/proc/{self._process.pid}/task/{self._process.pid}/children").read_text()
        )
        os.kill(systemd, signal.SIGRTMIN + 4)
        self._process.wait(200)
        self.kill()

    def kill(self) -> None:
        if self._process is None:
            return
        self._process.kill()
        self._process.wait()
        self._process = None
        until(
            "all processes have exited",
            lambda: "populated 0" in (self._cgroup / "cgroup.events").read_text(),
        )
        for directory, _, _ in os.walk(self._cgroup, topdown=False):
            Path(directory).rmdir()

    def logs(self) -> str:
        paths = [self.disk / "var/log" / name for name in ("cloud-init-output.log", "stead.log")]
        return "\n".join(
            f"--- {path.name}\n{path.read_text()[-8000:]}" for path in paths if path.exists()
        )
