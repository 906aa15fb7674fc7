"""Define the login with which `stead apply --dry-run` reads a ring, and can do nothing else.

IAM decides for which user a caller may send an SSH key, and which session document the caller may
use. This user's only command is the read-only agent, and this document reaches only sshd.
"""

from __future__ import annotations

from typing import Final

from stead.aws.template.elements import Resource, resource
from stead.aws.template.options import Fleet, build_tags
from stead.aws.template.stack_record import name_login_document

PLAN_USER: Final = "stead-plan"
SSH_DOCUMENT: Final = "AWS-StartSSHSession"  # All other logins use this one, for any port.
AGENT_COMMAND: Final = "/hab/bin/stead agent --read-only"
# The user is created last, so that it never exists without its restrictions.
CREATE_PLAN_USER: Final = f"""\
printf 'Match User {PLAN_USER}\\nDisableForwarding yes\\nPermitTTY no\\nForceCommand sudo -n {AGENT_COMMAND}\\n' > /etc/ssh/sshd_config.d/{PLAN_USER}.conf
echo '{PLAN_USER} ALL=(root) NOPASSWD: {AGENT_COMMAND}' > /etc/sudoers.d/{PLAN_USER}
systemctl try-reload-or-restart sshd 2> /dev/null || systemctl try-reload-or-restart ssh
id {PLAN_USER} > /dev/null 2>&1 || useradd --system --home-dir / --shell /bin/sh --password '*' {PLAN_USER}
"""  # noqa: E501


def build_login_document(fleet: Fleet) -> dict[str, Resource]:
    if fleet.own_stack is None:
        return {}
    properties = {
        "Name": name_login_document(fleet.ring),
        "DocumentType": "Session",
        "UpdateMethod": "NewVersion",
        "Content": {
            "schemaVersion": "1.0",
            "description": "An SSH connection for stead apply --dry-run",
            "sessionType": "Port",
            "properties": {"portNumber": "22"},
        },
        "Tags": build_tags(fleet, "plan"),
    }
    return {"PlanLogin": resource("SSM::Document", properties)}
