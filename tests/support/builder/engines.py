"""Run Docker and Podman from Debian sid in private namespaces, without a network.

Of this machine's files, an engine sees only one directory.
"""

import os
import subprocess
from contextlib import contextmanager
from pathlib import Path
from platform import freedesktop_os_release
from typing import NamedTuple

from tests.support import debian
from tests.support.build_cache import build_once
from tests.support.lab.lab import find_cgroup_mount
from tests.support.machines.image import KEYRING
from tests.support.waiting import until

PACKAGES = (
    "docker.io,docker-cli,docker-buildx,podman,crun,uidmap,passt,iproute2,nftables,passwd,mount"
)
DOCKER = "dockerd --iptables=false --ip6tables=false --feature=containerd-snapshotter"
AS_USER = (
    "setpriv --reuid=1000 --regid=1000 --clear-groups "
    "env HOME=/store/user XDG_RUNTIME_DIR=/run/user USER=user"
)


class Setup(NamedTuple):
    program: str
    daemon: str = "sleep infinity"
    prefix: str = ""  # The client runs through this command.


ENGINES = {
    "docker-containerd": Setup("docker", f"{DOCKER}=true --data-root=/store"),
    "docker-classic": Setup("docker", f"{DOCKER}=false --data-root=/store"),
    "podman": Setup("podman"),
    "podman-rootless": Setup("podman", prefix=AS_USER),
}
BOOT = """
mkdir root changes work store
mount -t overlay -o "lowerdir=$1,upperdir=changes,workdir=work" overlay root
cd root
mkdir -p store var/lib/containers ".$2" .old
mount --bind ../store store
mount --bind ../store var/lib/containers
mount --bind "$2" ".$2"
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
pivot_root . .old
hash -r
umount -l /.old
mkdir -p /dev/net /dev/pts /dev/shm
chmod 1777 /dev/shm
mknod -m 666 /dev/net/tun c 10 200
ip link set lo up
useradd --uid 1000 --create-home --home-dir /store/user user
install -d -o user -m 700 /run/user
cat >/etc/containers/containers.conf <<END
engine.cgroup_manager = "cgroupfs"
containers.netns = "none"
containers.default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]
END
# The tests run as root, but a rootless engine must own their files.
[ -z "$4" ] || mount --bind -o X-mount.idmap=b:0:1000:1 "$2" "$2"
touch /store/ready
exec $3
"""


def bootstrap(directory):
    tool = debian.extract_package(directory, "mmdebstrap") / "usr/bin/mmdebstrap"
    release = f"Release: {freedesktop_os_release()['VERSION_CODENAME']}"
    query = ("indextargets", "--format", "$(REPO_URI)", release, "Component: main")
    mirror = debian.apt(directory, *query).split()[0]
    source = f"deb [signed-by={KEYRING}] {mirror} sid main"
    options = ("--mode=root", "--variant=essential", "--dpkgopt=force-unsafe-io", "--quiet")
    # mmdebstrap ignores this machine's settings for its mirror.
    settings = debian.run("apt-config", "dump", "Acquire", cwd=directory)
    options += (f"--aptopt={settings}",)
    debian.run(
        "perl", tool, *options, f"--include={PACKAGES}", "sid", "root", source, cwd=directory
    )


@contextmanager
def run_engine(name, directory: Path, visible: Path):
    """Start an engine with its state in `directory`, and yield the path of its client."""
    setup = ENGINES[name]
    system = build_once("engines", lambda: [PACKAGES], bootstrap) / "root"
    (directory / "bin").mkdir(parents=True)
    (group := find_cgroup_mount() / f"stead-engine-{os.getpid()}").mkdir()
    join = f"echo $$ >{group}/cgroup.procs"
    namespaces = "unshare --net --pid --mount --ipc --uts --cgroup --fork --kill-child"
    start = f'{join}; exec {namespaces} sh -ec "$@"'
    argv = ["sh", "-ec", start, "sh", BOOT, "sh", system, visible, setup.daemon, setup.prefix]
    with (directory / "log").open("w") as log:
        env = {"PATH": "/usr/sbin:/usr/bin"}
        process = subprocess.Popen(argv, cwd=directory, env=env, stdout=log, stderr=log)
    try:
        until("the system starts", lambda: process.poll() or (directory / "store/ready").exists())
        assert process.poll() is None, (directory / "log").read_text()
        pid = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        client = directory / "bin" / setup.program
        client.write_text(
            f"#!/bin/sh\n{join}\nunset DOCKER_HOST DOCKER_CONTEXT CONTAINER_HOST TMPDIR\n"
            f'exec nsenter -t {pid} -a sh -c \'cd "$0" 2>/dev/null; exec "$@"\' "$PWD" '
            f'{setup.prefix} {setup.program} "$@"\n'
        )
        client.chmod(0o755)
        info = [client, "info"]
        until(
            f"{name} answers",
            lambda: subprocess.call(info, stdout=subprocess.DEVNULL) == 0,
            within_s=90,
            interval_s=2,
        )
        yield client
    finally:
        (group / "cgroup.kill").write_text("1")
        process.wait()
        until(f"{name} stops", lambda: "populated 0" in (group / "cgroup.events").read_text())
        for path, _, _ in os.walk(group, topdown=False):
            Path(path).rmdir()
