"""Which documents each command may write in a locked ring, and which role each document needs."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from hart.toml import loads
from steadlib.errors import InputError
from supervisor.base.control.messages import OperatorRole
from supervisor.model.lock.operator_list import WHOLE_RING

# A permit allows a host to run a group. It is approved like a document, and is recorded in the
# group's table (see ring/lock/core/authority.py).
PERMIT_PREFIX: Final = "permit/"
WITHDRAWN_PERMITS: Final = "group/*/permits/withdrawn-*"
DELETIONS: Final = "ring/deletions/*"  # Every command may record the lineage of its deletions.
FLEET_KEY: Final = "ring/fleet"  # The declaration of the fleet file.
PROJECT_PREFIX: Final = "ring/project/"  # That of a project's environment follows this.
RESTORE_PREFIX: Final = "ring/project-restore/"  # Its unfinished restore follows this.
# Each of these publishes a declaration.
PROJECT_EDITS: Final = ("project set", "project rollback", "project stop")
CONFIG: Final = ("config", "change")
SECRETS: Final = ("secret/*", "removed-readers/*")
CERTIFICATES: Final = ("certificates", "certificate/*", "secret/certificate*", "removed-readers/*")
JOIN: Final = ("ring/join", "ring/revoked/*")
TOKENS: Final = ("ring/operators", "ring/revoked/*")

# The documents of the group that a request names.
GROUP_SCOPES: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("config apply", "config revert", "deploy start"), CONFIG),
    **{
        f"deploy {verb}": ("change",)
        for verb in ("abort", "pause", "resume", "retry", "rollback", "skip")
    },
    **dict.fromkeys(("deploy hold", "deploy lift"), ("freeze",)),
    "config secret apply": (*SECRETS, *CONFIG),
    **dict.fromkeys(("config secret store", "fleet secret store", "fleet secret copy"), SECRETS),
    "fleet secret exclude": ("removed-readers/*",),
    "config secret-readers": (*SECRETS, "secret-rules"),
    **{f"certificate {verb}": CERTIFICATES for verb in ("add", "authority", "dns", "stage")},
    "certificate remove": (*CERTIFICATES, "secret/tls-hosts.*"),
    "certificate hosts": ("secret/certificate.*", "secret/tls-hosts.*", "removed-readers/*"),
    "certificate renew": ("certificate/*",),
    **dict.fromkeys(("file upload", "file remove"), ("file/*",)),
    "lease electorate": ("electorate",),
    "lease recover": ("electorate", "lease"),
    **{f"lease {verb}": ("lease",) for verb in ("pin", "promote", "step-down")},
}
RING_SCOPES: Final[Mapping[str, tuple[str, ...]]] = {
    **dict.fromkeys(("deploy hold", "deploy lift"), ("ring/freeze",)),
    "deploy restore": ("ring/restore", "group/*/config", "group/*/change"),
    **{f"incident {verb}": ("ring/incident-rules",) for verb in ("rules", "silence", "unsilence")},
    "fleet publish": (
        f"{PERMIT_PREFIX}*",
        *("group/*/permits/*", "group/*/config", "group/*/change"),
    ),
    "ring depart": ("ring/departed/*", WITHDRAWN_PERMITS),
    "ring expel": (
        *("ring/keys", "ring/join-rules", "ring/operators", "ring/departed/*", *JOIN),
        "group/*/removed-readers/*",
        WITHDRAWN_PERMITS,
    ),
    "ring join-rules apply": ("ring/join", "ring/join-rules"),
    **{f"ring key {verb}": ("ring/keys",) for verb in ("add", "use")},
    "ring key remove": ("ring/keys", "ring/join-rules", *JOIN),
    "ring resolve": ("group/*", "ring/conflict/*", "ring/freeze", "ring/join-rules"),
    **{f"ring token {verb}": JOIN for verb in ("create", "revoke")},
    **{f"sup token {verb}": TOKENS for verb in ("create", "revoke")},
}
OPERATE_KEYS: Final = re.compile(
    r"group/[^/]+/(config|change|freeze|lease|(file|certificate)/.+)"
    r"|ring/(freeze|restore|incident-rules|deletions/.+)"
)
JOB_PREFIX: Final = "ring/job/"


def get_declaration_key(owner: str) -> str:
    """Return the key of a project's declaration, or that of the fleet file's for the owner ""."""
    return PROJECT_PREFIX + owner if owner else FLEET_KEY


def get_restore_key(owner: str) -> str:
    return RESTORE_PREFIX + owner


def is_declaration_key(key: str) -> bool:
    return key == FLEET_KEY or key.startswith(PROJECT_PREFIX)


def get_scope(request: Mapping[str, object]) -> tuple[str, ...]:
    """Return the patterns of the keys that a request may write."""
    command = str(request.get("command"))
    if command == "data restore together" and isinstance(inner := request.get("publication"), dict):
        command, request = "fleet publish", inner
    changes_readers = any(request.get(name) for name in ("add", "remove", "forget"))
    if command == "config secret-readers" and not changes_readers and request.get("rules") is None:
        return ()
    is_preview = command == "fleet publish" and request.get("dry_run")
    if is_preview or (command == "certificate hosts" and request.get("hosts") is None):
        return ()
    if group := get_request_group(request):
        return (*(f"group/{group}/{name}" for name in GROUP_SCOPES[command]), DELETIONS)
    if command == "fleet publish":
        return (_get_published_key(request), *RING_SCOPES[command], DELETIONS)
    if command in PROJECT_EDITS:
        key = PROJECT_PREFIX + str(request.get("owner"))
        return (key, *RING_SCOPES["fleet publish"], DELETIONS)
    if command == "project restore":
        return (get_restore_key(str(request.get("owner"))), DELETIONS)
    if command in RING_SCOPES:
        return (*RING_SCOPES[command], DELETIONS)
    if command == "restore":
        return (str(request.get("key")),)
    return tuple(
        key
        for group in _list_loaded_groups(request)
        for key in (f"{PERMIT_PREFIX}{group}", f"group/{group}/permits/*")
    )


def _get_published_key(request: Mapping[str, object]) -> str:
    match request:
        case {"declaration": {"owner": str(owner)}}:
            return get_declaration_key(owner)
        case _:
            return FLEET_KEY


def get_request_group(request: Mapping[str, object]) -> str:
    """Return the group whose documents a request writes, or a pattern if it names a service."""
    group = request.get("group")
    if not isinstance(group, str) or request.get("command") not in GROUP_SCOPES:
        return ""
    return group if "." in group else f"{group}.*"


def _list_loaded_groups(request: Mapping[str, object]) -> list[str]:
    match request:
        case {"command": "ring permit", "group": str(group)}:
            return [group]
        case {"command": "load", "ident": str(ident)}:
            options = request.get("options")
            return [_name_group(ident, options if isinstance(options, dict) else {})]
        case {"command": "load", "spec": str(text)}:
            try:
                spec = loads(text, thing="spec")
            except InputError:
                return []
            return [_name_group(str(spec.get("ident")), spec)]
        case _:
            return []


def _name_group(ident: str, settings: Mapping[str, object]) -> str:
    package_name = ident.partition("/")[2].partition("/")[0]
    return f"{settings.get('name') or package_name}.{settings.get('group') or 'default'}"


def get_key_group(key: str) -> str:
    """Return the service group to which a document or permit belongs."""
    if key.startswith(("group/", PERMIT_PREFIX)):
        return key.split("/")[1]
    if key.startswith(JOB_PREFIX):  # The key is `ring/job/SERVICE.GROUP[.PROCESS]`.
        return ".".join(key.removeprefix(JOB_PREFIX).split(".")[:2])
    return WHOLE_RING


def get_key_role(key: str) -> OperatorRole:
    return OperatorRole.OPERATE if OPERATE_KEYS.fullmatch(key) else OperatorRole.ADMINISTER
