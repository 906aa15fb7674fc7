"""Generate the EC2 user data that prepares the storage of the depot and starts it.

Any change to the script replaces the depot's instance, so it runs its programs through the entry
points in supervisor/aws and supervisor/clouds, whose names never change.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from typing import Final

from depot.routes import DEFAULT_PORT as DEPOT_PORT
from stead.aws.template.depot_storage import (
    FETCH_CERTIFICATES,
    get_secrets_key_parameter,
    render_serve_options,
)
from stead.aws.template.options import Fleet
from stead.aws.template.user_data import (
    INSTALL_DIR,
    build_cloud_config,
    render_cloud_config,
    render_install_script,
    render_missing_retry,
    render_python_path,
)
from stead.aws.template.volumes import name_volumes, render_mount

# This is the StateDirectory of the depot's systemd unit, so the unit waits for the mount.
DEPOT_DATA: Final = "/var/lib/stead-depot"
STACK_ID: Final = "${AWS::StackId}"
CREATE_USER: Final = (
    "id stead-depot > /dev/null 2>&1 || useradd --system --user-group stead-depot\n"
)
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
    python = render_python_path(fleet)
    # sed interprets an unescaped ampersand.
    options = render_serve_options(fleet).replace("&", r"\&")
    install = render_install_script(fleet, *extras)
    install += render_missing_retry(fleet)
    start = START_DEPOT.format(stead=INSTALL_DIR, port=DEPOT_PORT, options=options)
    if fleet.depot_database:
        fetch_key = FETCH_KEY.format(
            python=python, parameter=get_secrets_key_parameter(fleet), data=DEPOT_DATA
        )
        signal_ready = SIGNAL_READY.format(python=python, owner=STACK_ID, port=DEPOT_PORT)
        return install + FETCH_CERTIFICATES + CREATE_USER + fetch_key + start + signal_ready
    arguments = f"'{STACK_ID}'"
    if fleet.own_stack:  # The volume is in another stack.
        arguments += f" {name_volumes(fleet, 'depot')}"
    return install + CREATE_USER + render_mount(python, arguments, "depot", DEPOT_DATA) + start


def render_depot_user_data(fleet: Fleet) -> str:
    return render_cloud_config(build_cloud_config(fleet, render_depot_script(fleet)))
