"""Bootable Debian images for any architecture, built from the mirror that apt is configured to use.

The packages are only extracted. Their maintainer scripts would have to run under emulation, which
takes many minutes, so this module writes the few files that systemd and sshd need instead.
"""

import lzma
import re
import shutil
import stat
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from platform import freedesktop_os_release

from tests.support import debian
from tests.support.build_cache import build_once

CODENAMES = {12: "bookworm", 13: "trixie", 14: "forky"}
DEBIAN_ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
PACKAGES = (
    *("?essential", "mawk", "systemd-sysv", "dbus", "openssh-server"),
    *("passwd", "procps", "libstdc++6", "tzdata", "nftables"),
)
# The drivers for the disk, the network and the random number generator. Some are built in.
DRIVERS = ("virtio_pci", "virtio_blk", "virtio_net", "virtio_rng", "crc32c_generic", "ext4")
# A complete installation loads the other modules on demand, through modprobe.
MODULES = (
    *DRIVERS,
    "tcp_diag",
    "udp_diag",
    "nft_reject_inet",
    "nft_fib_inet",
    "wireguard",
    "overlay",
    "tun",
)
DISK_SIZE = "4G"  # The file is sparse. An installation of Stead takes less than 1 GiB.

# The address is the one to which QEMU's user networking forwards ports. A second disk is /hab.
# A second network card connects the guest to a lab, and gets its addresses from kernel parameters.
INIT = """#!/busybox sh
set -e
/busybox mkdir -p /dev /newroot
/busybox mount -t devtmpfs devtmpfs /dev
for module in /*.ko; do /busybox insmod "$module"; done
/busybox ip address add 10.0.2.15/24 dev eth0
/busybox ip link set eth0 up
/busybox mount -t ext4 /dev/vda /newroot
if [ -n "$lab_address" ]; then
  /busybox ip address add "$lab_address/24" dev eth1
  /busybox ip link set eth1 up
  /busybox ip route add default via "$lab_router"
  echo "nameserver $lab_router" > /newroot/etc/resolv.conf
fi
if [ -b /dev/vdb ]; then
  /busybox mkdir -p /newroot/hab
  /busybox mount -t ext4 /dev/vdb /newroot/hab
fi
exec /busybox switch_root /newroot /sbin/init
"""
READY_LINE = "the-guest-accepts-logins"
CONFIGURE = f"""
cp usr/share/base-passwd/passwd.master etc/passwd
cp usr/share/base-passwd/group.master etc/group
echo 'sshd:*:100:65534::/run/sshd:/usr/sbin/nologin' >> etc/passwd
echo 'messagebus:*:101:101::/nonexistent:/usr/sbin/nologin' >> etc/passwd
echo 'messagebus:*:101:' >> etc/group
cp usr/share/libc-bin/nsswitch.conf etc/
ln -s mawk usr/bin/awk
rm -rf var/run && ln -s /run var/run
ln -s /usr/share/zoneinfo/Etc/UTC etc/localtime
echo guest > etc/hostname
echo '127.0.0.1 localhost guest' > etc/hosts
echo 0123456789abcdef0123456789abcdef > etc/machine-id
mkdir -p usr/local/bin var/log/journal root/.ssh etc/systemd/system/multi-user.target.wants

ssh-keygen -q -t ed25519 -N '' -C '' -f etc/ssh/ssh_host_ed25519_key
ssh-keygen -q -t ed25519 -N '' -C '' -f "$0/key"
cp "$0/key.pub" root/.ssh/authorized_keys
echo "* $(cat etc/ssh/ssh_host_ed25519_key.pub)" > "$0/known_hosts"
echo 'HostKey /etc/ssh/ssh_host_ed25519_key' > etc/ssh/sshd_config

cd etc/systemd/system
ln -s /lib/systemd/system/ssh.service multi-user.target.wants/
mkdir ssh.service.d
echo '[Service]
ExecStartPost=/bin/sh -c "echo {READY_LINE} > /dev/console"' > ssh.service.d/ready.conf
# Terminals and login sessions would need udev and PAM.
for unit in getty.target timers.target systemd-logind.service systemd-firstboot.service; do
  ln -s /dev/null $unit
done
"""


@dataclass(frozen=True, slots=True)
class Platform:
    """A major version of Debian on an architecture, which is named as by `uname -m`."""

    version: int
    architecture: str

    def __str__(self) -> str:
        return f"debian{self.version}-{self.architecture}"


def build_image(platform: Platform) -> Path:
    """Return a cached directory with `kernel`, `initrd`, `disk`, root's `key` and `known_hosts`."""
    inputs = [str(platform), Path(__file__).read_text()]
    return build_once("machines", lambda: inputs, lambda entry: assemble_image(platform, entry))


def assemble_image(platform: Platform, image: Path) -> None:
    work = image / "work"
    system_packages, boot_packages = download_packages(platform, work)
    root, boot = work / "root", work / "boot"
    extract_packages(system_packages, root)
    extract_packages(boot_packages, boot)
    debian.run("sh", "-ec", CONFIGURE, image, cwd=root)
    pack_disk(root, image / "disk")

    (kernel,) = boot.rglob("vmlinuz*")
    kernel.rename(image / "kernel")
    files = {"init": INIT.encode(), "busybox": (boot / "usr/bin/busybox").read_bytes()}
    for position, module in enumerate(read_modules(boot / "usr/lib/modules")):
        files[f"{position:02}.ko"] = module
    (image / "initrd").write_bytes(pack_initrd(files))
    shutil.rmtree(work)


def download_programs(platform: Platform, *names: str) -> Path:
    """Return a cached directory with the files of packages, without their dependencies."""

    def download(entry: Path) -> None:
        work = entry / "work"
        debian.apt(work, *update_lists(platform, work), "download", *names)
        extract_packages(work.glob("*.deb"), entry)
        shutil.rmtree(work)

    return build_once("machines", lambda: [str(platform), *names], download)


def update_lists(platform: Platform, work: Path) -> list[str]:
    """Download a platform's package lists, and return the options with which apt uses them."""
    own_release = f"Release: {freedesktop_os_release()['VERSION_CODENAME']}"
    query = ("indextargets", "--no-release-info", "--format", "$(REPO_URI)", own_release)
    mirror = debian.apt(work, *query, "Component: main").split()[0]
    codename = CODENAMES[platform.version]
    (work / "sources.list").write_text(f"deb [signed-by={KEYRING}] {mirror} {codename} main\n")
    architecture = DEBIAN_ARCHITECTURES[platform.architecture]
    settings = {
        "APT::Architecture": architecture,
        "APT::Architectures": architecture,
        "APT::Install-Recommends": "false",
        "Dir::Etc::SourceList": work / "sources.list",
        "Dir::Etc::SourceParts": "-",
        "Dir::State::status": "/dev/null",
    }
    options = [f"-o{name}={value}" for name, value in settings.items()]
    debian.apt(work, *options, "update")
    return options


def download_packages(platform: Platform, work: Path) -> tuple[list[Path], list[Path]]:
    """Return the packages of the root file system, and those of the kernel and the initrd."""
    options = update_lists(platform, work)
    debian.apt(work, *options, "install", "--download-only", *PACKAGES)
    metapackage = f"linux-image-cloud-{DEBIAN_ARCHITECTURES[platform.architecture]}"
    image = f"?and(?name(^linux-image-),?reverse-depends(?exact-name({metapackage})))"
    # From Debian 14, the image is an empty package that depends on the kernel and its modules.
    parts = f"?and(?or(?name(^linux-binary-),?name(^linux-modules-)),?reverse-depends({image}))"
    kernel = f"?or({image},{parts})"
    debian.apt(work, *options, "download", kernel, "busybox-static")
    return sorted(work.glob("archives/*.deb")), sorted(work.glob("*.deb"))


def extract_packages(packages: Iterable[Path], root: Path) -> None:
    """Extract packages into a new root directory with a merged /usr."""
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    script = 'dpkg-deb --fsys-tarfile "$0" | tar -x --keep-directory-symlink'
    for package in packages:
        debian.run("bash", "-o", "pipefail", "-c", script, package, cwd=root)


def read_modules(directory: Path) -> list[bytes]:
    """Return the contents of MODULES and their dependencies, in the order of loading."""
    paths = {
        path.name.partition(".")[0].replace("-", "_"): path for path in directory.rglob("*.ko*")
    }
    modules: dict[str, bytes] = {}

    def add_module(name: str) -> None:
        if name in modules or name not in paths:
            return
        content = paths[name].read_bytes()
        if paths[name].suffix == ".xz":
            content = lzma.decompress(content)
        (dependencies,) = re.findall(rb"\0depends=([^\0]*)", content)
        for dependency in dependencies.decode().replace("-", "_").split(","):
            add_module(dependency)
        modules[name] = content

    for name in MODULES:
        add_module(name)
    return list(modules.values())


def pack_disk(tree: Path, disk: Path) -> None:
    """Write a raw disk image with an ext4 file system that contains a directory tree."""
    debian.run("mke2fs", "-q", "-t", "ext4", "-d", tree, disk, DISK_SIZE, cwd=tree)


def pack_initrd(files: Mapping[str, bytes]) -> bytes:
    """Return a cpio archive of executable files. See Linux's early-userspace/buffer-format.rst."""
    archive = b""
    for inode, (name, content) in enumerate({**files, "TRAILER!!!": b""}.items(), start=1):
        mode = stat.S_IFREG | 0o755
        fields = (inode, mode, 0, 0, 1, 0, len(content), 0, 0, 0, 0, len(name) + 1, 0)
        header = "070701" + "".join(f"{field:08x}" for field in fields) + f"{name}\0"
        for part in (header.encode(), content):
            archive += part + bytes(-len(part) % 4)
    return archive
