"""The reply types of agent operations."""

from msgspec import Struct


class Package(Struct, kw_only=True):
    """The properties of an installed release that a deployment needs."""

    ident: str = ""
    name: str = ""
    binds: list[str] = []  # The names of the services that it depends on.
    data: list[str] = []  # The paths that the package declares as data.
    is_image: bool = False
    data_paths: list[str] = []  # The paths in the data directory that its templates refer to.
    overlap: bool = False  # Whether a new instance can start while the old one is still running.
    user: str | None = None
    reconfigures: bool = False  # Whether a hook applies configuration changes without a restart.
    exports: dict[str, str] = {}  # The configuration keys that it shares, such as its port.
    defaults: dict[str, object] = {}  # The default configuration.
    variables: list[str] = []  # The environment variables that its schema declares.
    accepts_any_variable: bool = False
    connections: list[str] | None = None  # The keys of [connections], if the plan has that table.
    process_connections: list[str] = []  # The keys that only some processes have.
