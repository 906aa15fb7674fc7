"""Generate the EC2 user data that prepares the storage of the depot and starts it.

The script runs its programs by their released paths. A stack can install an older release, and any
change to the script replaces the depot's instance.
"""

from __future__ import annotations

from typing import Final

from depot.routes import DEFAULT_PORT as DEPOT_PORT
from stead.aws.template.archive import RETRY_FUNCTION, render_archive_python_path
from stead.aws.template.depot_storage import (
    FETCH_CERTIFICATES,
    get_secrets_key_parameter,
    render_serve_options,
)
from stead.aws.template.fleet import Fleet
from stead.aws.template.user_data import (
    INSTALL_DIR,
    build_cloud_config,
    render_cloud_config,
    render_install_script,
)
from supervisor.features.clouds.aws.depot_volume import XEN_DEVICE

# This is the StateDirectory of the depot's systemd unit, so the unit waits for the mount.
DEPOT_DATA: Final = "/var/lib/stead-depot"
STACK_ID: Final = "${AWS::StackId}"
CREATE_USER: Final = (
    "id stead-depot > /dev/null 2>&1 || useradd --system --user-group stead-depot\n"
)
# Attach the EBS volume, format it if it is new, and mount it. `owner` is the stack's ID.
MOUNT_VOLUME: Final = """\
volume=$({python} -m supervisor.clouds.aws.depot_instance attach '{owner}')
fail_volume() {{ echo "error: depot volume $volume: $1; next: see docs/reference/aws-stacks.md" >&2; exit 1; }}
# On NVMe, the serial number is the volume ID. On Xen, the disk is named after its attachment.
find_disk() {{
  lsblk -dnpo NAME,SERIAL | tr -d - |
    awk -v id="$(echo "$volume" | tr -d -)" '$2 == id || $1 == "{xen_device}" {{ print $1 }}' | grep .
}}
disk=$(retry find_disk) || fail_volume 'is attached, but its disk did not appear'
if ! blkid -p "$disk"; then
  # blkid also fails for an unreadable or damaged disk, which must not be formatted.
  head -c 1048576 "$disk" > /dev/null || fail_volume 'cannot be read'
  if dumpe2fs -h -o superblock=32768 -o blocksize=4096 "$disk" > /dev/null 2>&1; then
    fail_volume 'has a damaged file system'
  fi
  mkfs.ext4 -q -b 4096 -L depot "$disk"
fi
uuid=$(blkid -p -s UUID -o value "$disk" | grep .) || fail_volume 'has no file system'
mkdir -p {data}
grep -q "^UUID=$uuid " /etc/fstab || echo "UUID=$uuid {data} ext4 defaults,nofail 0 2" >> /etc/fstab
mountpoint -q {data} || mount {data}
"""  # noqa: E501
# Fetch the key that encrypts the depot's secrets from Parameter Store.
FETCH_KEY: Final = """\
retry {python} -m supervisor.aws.depot_key {parameter} {data}/secrets
chown -R stead-depot: {data}
"""
# Generate the systemd unit, make it listen on all addresses with the storage options, and start it.
START_DEPOT: Final = """\
{stead}/bin/stead sup unit --depot |
  sed 's|127.0.0.1:{port}|0.0.0.0:{port}{options}|' > /etc/systemd/system/stead-depot.service
systemctl daemon-reload
systemctl enable --now stead-depot
"""
# Wait until the depot is ready, then report success to CloudFormation.
SIGNAL_READY: Final = """\
retry curl -fsS -m 10 http://127.0.0.1:{port}/ready
retry {python} -m supervisor.clouds.aws.depot_instance signal '{owner}'
"""


def render_depot_script(fleet: Fleet) -> str:
    extras = ["s3"] if fleet.depot_bucket else []
    if fleet.depot_database:
        extras.append("postgres")
    python = f"{INSTALL_DIR}/bin/python" if fleet.wheel else render_archive_python_path(INSTALL_DIR)
    # sed interprets an unescaped ampersand.
    options = render_serve_options(fleet).replace("&", r"\&")
    install = render_install_script(fleet, *extras)
    if not fleet.wheel and not fleet.archive:
        install += RETRY_FUNCTION  # Only the scripts that download Stead define this function.
    start = START_DEPOT.format(stead=INSTALL_DIR, port=DEPOT_PORT, options=options)
    if fleet.depot_database:
        fetch_key = FETCH_KEY.format(
            python=python, parameter=get_secrets_key_parameter(fleet), data=DEPOT_DATA
        )
        signal_ready = SIGNAL_READY.format(python=python, owner=STACK_ID, port=DEPOT_PORT)
        return install + FETCH_CERTIFICATES + CREATE_USER + fetch_key + start + signal_ready
    mount = MOUNT_VOLUME.format(
        python=python, owner=STACK_ID, xen_device=XEN_DEVICE, data=DEPOT_DATA
    )
    return install + CREATE_USER + mount + start


def render_depot_user_data(fleet: Fleet) -> str:
    return render_cloud_config(build_cloud_config(fleet, render_depot_script(fleet)))
