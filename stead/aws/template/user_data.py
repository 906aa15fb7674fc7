"""Generate the cloud-init user data that installs Stead and runs `stead aws bootstrap`.

User data must not contain secrets, because every process on the host can read it. A host gets the
ring key either from Parameter Store, where the first host of a new ring creates it, or from a ring
member that admits hosts by their IAM role.

`fleet` has the template's options. Its `own_stack` is set if `stead apply` manages the stack, and
is None for `stead aws template`.
"""

from __future__ import annotations

from typing import Final, TypedDict

from stead.aws.template.archive_install import (
    INSTALL_NFTABLES,
    RETRY_FUNCTION,
    render_archive_install,
    render_archive_python_path,
)
from stead.aws.template.elements import Value
from stead.aws.template.launch_report import (
    LAUNCH_SCRIPT,
    LAUNCH_UNIT,
    UNIT_TEXT,
    render_launch_script,
)
from stead.aws.template.options import HEALTH_PORT, RING_TAG, Fleet
from stead.aws.template.plan_login import CREATE_PLAN_USER
from stead.aws.template.service_roles import render_host_file
from stead.aws.template.volumes import (
    SERVICES_DIR,
    VOLUME_UNIT_NAME,
    VOLUME_UNIT_TEXT,
    name_volumes,
    render_mount,
)
from stead.aws.template.wheel_install import SYSTEM_PACKAGES, render_wheel_install
from stead.aws.template.yaml_text import render_yaml
from steadlib.errors import LimitError

INSTALL_SCRIPT_PATH: Final = "/usr/local/sbin/stead-install"
HOST_FILE: Final = "/etc/stead/host.toml"
OPERATORS_FILE: Final = "/etc/stead/operators"
KEY_FILE: Final = "/etc/stead/keys/{}.pub"
INSTALL_DIR: Final = "/opt/stead"
USER_DATA_MAX: Final = 16_384  # The size limit in bytes, before base64 encoding.
IMPORT_KEYS: Final = """\
for key in {files}; do {stead}/bin/stead origin key import < "$key"; done
"""


def render_install_script(fleet: Fleet, *extras: str) -> str:
    """Return an idempotent script that installs the `stead` command.

    `extras` applies only to a wheel, because the archive includes all extras.
    """
    if fleet.wheel:
        return render_wheel_install(fleet, INSTALL_DIR, extras)
    return render_archive_install(fleet, INSTALL_DIR)


def render_python_path(fleet: Fleet) -> str:
    return f"{INSTALL_DIR}/bin/python" if fleet.wheel else render_archive_python_path(INSTALL_DIR)


def render_missing_retry(fleet: Fleet) -> str:
    """Return the function `retry`, unless the script that downloads Stead defines it."""
    return "" if fleet.wheel or fleet.archive else RETRY_FUNCTION


def render_host_script(fleet: Fleet) -> str:
    """Return the script that installs Stead on a host and runs `stead aws bootstrap`."""
    script = render_install_script(fleet)
    if fleet.archive and (fleet.has_service_roles or not fleet.services_use_role):
        script += INSTALL_NFTABLES
    if fleet.origin_keys:
        script += IMPORT_KEYS.format(files=KEY_FILE.format("*"), stead=INSTALL_DIR)
    if fleet.own_stack:
        script += CREATE_PLAN_USER
    if fleet.volume_gib:
        arguments = f"'' {name_volumes(fleet, fleet.host_label)}"
        script += render_missing_retry(fleet)
        script += render_mount(render_python_path(fleet), arguments, "data", SERVICES_DIR)
        script += f"systemctl enable --now {VOLUME_UNIT_NAME}\n"
    if fleet.depot_image or fleet.own_stack:
        # The services may need packages or changes that can only follow the stack's creation.
        # Report success to CloudFormation as soon as Stead is installed.
        script += f"{LAUNCH_SCRIPT} signal\n"
    command = [f"exec {INSTALL_DIR}/bin/stead aws bootstrap", *list_bootstrap_options(fleet)]
    return script + " \\\n  ".join(command) + "\n"


def list_bootstrap_options(fleet: Fleet) -> list[str]:
    """Return the options for `stead aws bootstrap` on each host."""
    options = [f"--ring {fleet.ring}", "--wait ${LaunchTimeout}"]
    if not fleet.fingerprint:
        options.append(f"--ring-key aws-ssm:{fleet.ring_key_parameter} --create-ring-key")
    # Hosts find each other by their tag, also in the accounts of the given roles.
    join_source = f"ec2:tag:{RING_TAG}={fleet.ring}"
    for role_arn in fleet.member_roles:
        join_source += f",role={role_arn}"
    options.append(f"--join {join_source}")
    if fleet.depot_address:
        options.append(f"--url {fleet.depot_address}")
    if fleet.depot_token:
        options.append(f"--token {fleet.depot_token}")
    if not fleet.services_use_role:
        options.append("--role-for-root")  # Only root may use the instance's IAM role.
    if fleet.host_file:
        options.append(f"--file {HOST_FILE}")
    if supervisor_options := list_supervisor_options(fleet):
        options.append("-- " + " ".join(supervisor_options))
    return options


def list_supervisor_options(fleet: Fleet) -> list[str]:
    """Return the options for `stead sup run` on each host."""
    options = [f"--role {fleet.role.name}"] if fleet.role else []
    if fleet.fingerprint:
        options.append(f"--ring-fingerprint {fleet.fingerprint} --join-with aws-sts")
    if fleet.depot_token:
        options.append("--report-releases")
    if fleet.operators:
        options.append(f"--operators {OPERATORS_FILE}")
    if fleet.proves_identity:
        options.append("--aws-identity")
    if fleet.snapshot_url:
        options.append(f"--ring-snapshot {fleet.snapshot_url}")
    if fleet.role_key_url:
        options.append(f"--role-key {fleet.role_key_url}")
    if fleet.own_stack:  # The load balancer asks the supervisor whether a service is healthy.
        options.append(f"--listen-http 0.0.0.0:{HEALTH_PORT} --http-open")
    if fleet.cloudwatch:
        options.append(f"--cloudwatch {fleet.log_group}")
    options += [f"--notify {target}" for target in fleet.notify]
    return options


class PackageSettings(TypedDict, total=False):
    package_update: bool
    packages: list[str]


class CloudConfig(PackageSettings):
    """The configuration of cloud-init."""

    write_files: list[dict[str, str]]
    runcmd: list[str | list[str]]


def build_cloud_config(fleet: Fleet, script: str, **files: str) -> CloudConfig:
    """Return a configuration that writes `files`, given by path, and then runs `script`."""
    write_files = [{"path": INSTALL_SCRIPT_PATH, "permissions": "0700", "content": script}]
    write_files += [
        {"path": path, "permissions": "0600", "content": text} for path, text in files.items()
    ]
    packages: PackageSettings = {}
    if fleet.wheel:
        packages = {"package_update": True, "packages": list(SYSTEM_PACKAGES)}
    return {**packages, "write_files": write_files, "runcmd": [[INSTALL_SCRIPT_PATH]]}


def render_host_user_data(fleet: Fleet) -> str:
    files: dict[str, str] = {}
    for key_text in fleet.origin_keys:
        key_name = key_text.splitlines()[1]  # The second line of a key file is the key's name.
        files[KEY_FILE.format(key_name)] = key_text
    if fleet.host_file:
        files[HOST_FILE] = render_host_file(fleet)
    if fleet.operators:
        # Escape `${`, so that Fn::Sub does not treat it as a placeholder.
        files[OPERATORS_FILE] = fleet.operators.replace("${", "${!")
    config = build_cloud_config(fleet, render_host_script(fleet), **files)
    config["write_files"] += [
        {
            "path": LAUNCH_SCRIPT,
            "permissions": "0700",
            "content": render_launch_script(fleet, INSTALL_SCRIPT_PATH),
        },
        {"path": LAUNCH_UNIT, "permissions": "0644", "content": UNIT_TEXT},
    ]
    if fleet.volume_gib:
        path = f"/etc/systemd/system/{VOLUME_UNIT_NAME}"
        config["write_files"].append(
            {"path": path, "permissions": "0644", "content": VOLUME_UNIT_TEXT}
        )
    # cloud-init runs a command only once, whereas the unit retries, even after a reboot.
    config["runcmd"] = ["systemctl enable --now stead-launch"]
    return render_cloud_config(config)


def render_cloud_config(config: CloudConfig) -> str:
    """Serialize the configuration, and raise LimitError if it is too large for EC2."""
    text = f"#cloud-config\n{render_yaml(config)}"
    if len(text.encode()) > USER_DATA_MAX:
        raise LimitError(
            "user data",
            f"is {len(text.encode())} bytes, but EC2 accepts at most {USER_DATA_MAX}",
            next="shorten --file, or use fewer keys or Ed25519 keys in --operators",
        )
    return text


def encode_user_data(text: str) -> Value:
    """Wrap user data in Fn::Base64, and in Fn::Sub if it contains placeholders."""
    return {"Fn::Base64": {"Fn::Sub": text} if "${" in text else text}
