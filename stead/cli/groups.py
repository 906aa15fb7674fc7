"""The groups of commands, such as `stead svc`."""

from typing import Final, NamedTuple

from steadlib.cli.declare import Section


class Group(NamedTuple):
    """A command group's summary, `stead --help` section and synonyms from other tools."""

    summary: str
    section: Section | None = None
    synonyms: str = ""


# `stead --help` lists these first: those of a project, then those of a fleet.
COMMON_COMMANDS: Final = (
    *("up", "status", "logs", "set", "rollback"),
    *("pkg build", "pkg upload", "sup run", "svc load", "svc status"),
)
GROUPS: Final = {
    "": Group(
        "Stead packages applications and runs them on plain Linux hosts.\n\n"
        "To deploy one application, start with `stead up`. For a fleet, build signed packages "
        "from plans, serve them from a depot, and run them under supervisors."
    ),
    "host": Group("Manage the hosts of this project", Section.DEPLOY),
    "database": Group(
        "Access the databases of this project or fleet", Section.DEPLOY, synonyms="db pg"
    ),
    "deployer": Group("Manage the users and CI jobs that can deploy this project", Section.DEPLOY),
    "pkg": Group(
        "Build, publish, install and inspect packages",
        Section.BUILD,
        synonyms="package packages pkgs",
    ),
    "pkg export": Group("Export packages to other formats"),
    "pkg attestations": Group("Manage a package's attestations: SBOM, provenance and test results"),
    "plan": Group("Manage plans, the build recipes of packages", Section.BUILD, synonyms="plans"),
    "studio": Group("Manage the studio, the sandbox in which plans are built", Section.BUILD),
    "pipeline": Group(
        "Manage pipelines that promote releases from build to hosts",
        Section.BUILD,
        synonyms="pipelines",
    ),
    "origin": Group(
        "Manage origins, the namespaces of packages", Section.BUILD, synonyms="origins"
    ),
    "origin key": Group("Manage the signing keys of an origin", synonyms="key keys"),
    "channel": Group("Manage the release channels of a depot", Section.BUILD),
    "depot": Group("Run and manage a depot, which serves packages over HTTP", Section.BUILD),
    "depot account": Group("Manage depot accounts", synonyms="account accounts user users"),
    "depot token": Group("Manage depot access tokens", synonyms="token tokens"),
    "depot aws-role": Group("Manage the AWS roles that can read private packages without a token"),
    "sup": Group("Manage the supervisor on this host", Section.RUN, synonyms="supervisor"),
    "sup token": Group("Manage operator tokens for remote access to supervisors"),
    "svc": Group(
        "Manage the services on this host",
        Section.RUN,
        synonyms="service services svcs unit systemctl",
    ),
    "ring key": Group("Manage the keys that encrypt ring traffic"),
    "ring join-rules": Group("Manage the rules that let hosts join with an AWS identity"),
    "ring snapshot": Group("Manage snapshots of configuration, desired releases and secrets"),
    "ring token": Group("Manage join tokens for new hosts"),
    "ring": Group(
        "Manage the ring (the cluster of supervisors) and its members",
        Section.FLEET,
        synonyms="gossip cluster",
    ),
    "fleet": Group("Inspect the fleet that a fleet file declares", Section.FLEET),
    "fleet database": Group("Access the databases of a fleet's services"),
    "incident": Group("Manage incidents and their notifications across all hosts", Section.FLEET),
    "lease": Group(
        "Manage lease-based leader election in service groups",
        Section.FLEET,
        synonyms="leader election",
    ),
    "rollout": Group(
        "Manage rollouts to service groups",
        Section.FLEET,
        synonyms="deployment deployments rollouts change changes release",
    ),
    "config": Group(
        "Manage the configuration of service groups",
        Section.RUN,
        synonyms="configuration cfg configure",
    ),
    "file": Group("Manage the files uploaded to service groups", Section.RUN, synonyms="files"),
    "certificate": Group(
        "Manage TLS certificates for the reverse proxies of a group", Section.FLEET
    ),
    "aws": Group("Manage hosts on Amazon EC2", Section.FLEET),
}
# Former names keep working, but help, completion and suggestions do not show them.
FORMER_NAMES: Final = {"deploy": "rollout", "pkg evidence": "pkg attestations"}
for former_name, current_name in FORMER_NAMES.items():
    GROUPS[former_name] = GROUPS[current_name]._replace(synonyms="")
# A user who types `stead deploy` may want to deploy a project, so its help has its own text.
GROUPS["deploy"] = Group(
    "Manage rollouts, like `stead rollout`. To deploy a project, use `stead up`."
)
