"""Alternatives for the commands and options of Habitat's `hab` that Stead lacks.

The tables are based on the output of `hab --help` in Habitat 2. A test checks that they contain
nothing that Stead supports.
"""

from __future__ import annotations

NOT_SUPPORTED_YET = "not supported yet"

# Maps each missing command to the advice that is shown for it.
COMMANDS = {
    "bldr": (
        "to manage a depot's channels, use `stead channel list`, `promote`, `history`, `revert` "
        "and `delete`, or `stead pkg promote` and `demote`"
    ),
    "cli completers": 'for bash: eval "$(_STEAD_COMPLETE=bash_source stead)"',
    "cli": (
        "no setup is needed: use STEAD_ORIGIN, STEAD_DEPOT_URL and STEAD_TOKEN, or the options of "
        "each command"
    ),
    "license": "there is no license to accept",
    "origin depart": "use `stead origin leave`",
    "origin rbac": "use `stead origin members` and `stead origin role`",
    "origin secret": NOT_SUPPORTED_YET,
    "pkg binds": "use `stead pkg info ARTIFACT`, or read the BINDS file in `stead pkg path IDENT`",
    "pkg bulkupload": "`stead pkg upload FILE...` accepts several artifacts",
    "pkg config": (
        "for the defaults, read default.toml in `stead pkg path IDENT`; "
        "for a loaded service, use `stead config show NAME`"
    ),
    "plan verify": "use `stead plan check`",
    "setup": (
        "no setup is needed: use STEAD_ORIGIN, STEAD_DEPOT_URL and STEAD_TOKEN, or the options of "
        "each command"
    ),
    "studio new": "`stead studio enter` creates the studio",
    "sup bash": "use `stead pkg exec IDENT COMMAND`",
    "sup depart": "use `stead ring depart MEMBER`",
    "sup restart": (
        "kill the `pid` that `stead sup status` shows: the supervisor restarts, and services keep "
        "running"
    ),
    "sup secret": "the supervisor listens on a local socket only and needs no secret",
    "sup sh": "use `stead pkg exec IDENT COMMAND`",
    "supportbundle": NOT_SUPPORTED_YET,
    "svc key": NOT_SUPPORTED_YET,
    "svc update": (
        "use `stead svc load --force IDENT` to change a loaded service; "
        "omitted options keep their values"
    ),
    "user": NOT_SUPPORTED_YET,
}

# The commands for which Habitat accepts `-r`, the short form of `--remote-sup`.
REMOTE_COMMANDS = (
    "sup status",
    "sup term",
    "svc load",
    "svc unload",
    "svc start",
    "svc stop",
    "svc status",
    "config apply",
    "config show",
)
USE_REMOTE_SUP = "specify the host with --remote-sup, or before the command: stead --on HOST"
NO_AUTO_UPDATE = (
    "Stead does not update itself; install the new version, then run `stead sup upgrade`"
)

USE_NOTIFY = "use `stead sup run --notify TARGET` to send events"

NO_STUDIO = "builds do not need a studio"
SECRET_KEYS_STAY_LOCAL = (
    "secret keys are never transferred; to print one, use `stead origin key export --type secret "  # noqa: S105
    "ORIGIN`"
)

PUSH_WITH_SKOPEO = (
    "the image is written to a file; to push it: `skopeo copy oci-archive:FILE:latest "
    "docker://REGISTRY/NAME`"
)

# A key is either a long option of any command, or a command followed by one of its options.
OPTIONS = {
    "--listen-ctl": USE_REMOTE_SUP,
    "--auto-update": NO_AUTO_UPDATE,
    "--auto-update-period": NO_AUTO_UPDATE,
    "--org": "omit the option: service groups have no organization",
    **dict.fromkeys(
        (
            "--event-stream-application",
            "--event-stream-environment",
            "--event-stream-url",
            "--event-stream-token",
        ),
        USE_NOTIFY,
    ),
    **dict.fromkeys(
        (
            "--event-stream-site",
            "--event-stream-connect-timeout",
            "--event-stream-server-certificate",
            "--event-meta",
        ),
        USE_NOTIFY,
    ),
    **dict.fromkeys(
        ("--ctl-server-certificate", "--ctl-server-key", "--ctl-client-ca-certificate"),
        USE_REMOTE_SUP,
    ),
    "--json-logging": "use `stead sup run --json-logs`",
    "--config-files": "`stead sup run` takes options instead of a configuration file",
    "--generate-config": "`stead sup run --help` lists all settings",
    **dict.fromkeys(
        (
            "--push-image",
            "--username",
            "--password",
            "--registry-type",
            "--registry-url",
            "--rm-image",
        ),
        PUSH_WITH_SKOPEO,
    ),
    "--launcher-pkg": (
        "the launcher is part of the Stead package; select that package with `--sup-pkg`"
    ),
    "--base-pkgs-url": "use `--url`, which sets the depot for all packages",
    "--base-pkgs-channel": "use `--channel`, which applies to all packages",
    "--auto-create-origins": "create the origin first: `stead origin create ORIGIN`",
    "sup run -A": NO_AUTO_UPDATE,
    "sup run -v": "omit the option; use `stead why` and `stead svc logs` for details",
    "sup run --cache-key-path": "set HAB_CACHE_KEY_PATH instead",
    "pkg build -D": NO_STUDIO,
    "pkg build -R": NO_STUDIO,
    "pkg build -k": (
        "use `--origin` to select the signing key and `--cache-key-path` to set the key directory"
    ),
    "pkg build -f": "use `--channel` to select the channel for dependencies",
    "origin key upload -s": SECRET_KEYS_STAY_LOCAL,
    "origin key upload --secret": SECRET_KEYS_STAY_LOCAL,
    "origin key download -s": SECRET_KEYS_STAY_LOCAL,
    "origin key download --secret": SECRET_KEYS_STAY_LOCAL,
    **dict.fromkeys((f"{verb} -r" for verb in REMOTE_COMMANDS), USE_REMOTE_SUP),
}
