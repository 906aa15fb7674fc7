"""Find the Compose services that run an application's image."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Collection, Mapping
from typing import Final

from msgspec import Struct, field

from builder.detect.application import Application
from builder.detect.compose_file import (
    ComposeFile,
    Mount,
    Service,
    get_image_name,
)
from builder.detect.configuration.backing_services import CLIENTS, UNPACKAGED_SERVICES
from builder.detect.docker_and_procfile.compose_roles import MAIN_NAMES, find_awaited, is_started
from builder.detect.file_names import PRODUCTION_WORDS, SOURCE_SUFFIXES, is_for_production
from builder.image.core.configuration import ENGINE_SOCKETS
from builder.plan.model import Image
from builder.plan.private_names import DATABASE_FILE_NAME, TOOL_GENERATED
from hart.image.settings import is_storable_path, is_within
from steadlib.errors import PlanError

HOST_PATHS: Final = (
    "/dev", "/etc/localtime", "/etc/ssl", "/etc/timezone", "/proc", "/run", "/sys",
    "/usr/share/zoneinfo", "/var/run",
)  # fmt: skip
BUILD_OUTPUT: Final = TOOL_GENERATED | {
    ".gradle",
    ".m2",
    ".next",
    ".nuxt",
    "bundle",
    "site-packages",
    "vendor",
}
FILE_NAME: Final = re.compile(r".*\.(?:cfg|conf|crt|env|ini|js|json|key|pem|php|py|toml|xml|ya?ml)")
# Matches a command that only prepares volumes, which the image's user can write anyway.
PERMISSIONS: Final = re.compile(r"(?:\S*sh -c )?(?:(?:chown|chmod) [\w:/., +-]+(?:&& |; |$))+")
# Maps the role of a service to the names of its images. The application works without a tool.
ROLES: Final = {
    **{kind: client.images for kind, client in CLIENTS.items()},
    "proxy": r"nginx.*|traefik|caddy.*|haproxy|openresty|https-portal",
    "tool": r".*(?:adminer|pgadmin|pgweb|phpmyadmin|redis-?(?:commander|insight)|flower|exporter"
    r"|mail(?:hog|pit|dev|catcher)|smtp4dev|certbot|companion|watchtower|portainer|dozzle|backup"
    r"|prometheus|grafana|loki|promtail|cadvisor|autoheal|aws-?cli|playwright|swagger).*",
}


class Composition(Struct, frozen=True, kw_only=True):
    """A Compose file's view of the application. Without a file, it declares nothing.

    `siblings` are the other services with the same image, and `foreign` those with another one.
    """

    path: str = ""
    file: ComposeFile = field(default_factory=lambda: ComposeFile({}, ()))
    main: Service = field(default_factory=lambda: Service(name=""))
    siblings: tuple[Service, ...] = ()
    foreign: tuple[Service, ...] = ()
    awaited: Collection[str] = ()  # The services that must finish before another one starts.
    is_development: bool = False
    roles: Mapping[str, str] = {}  # The role of each foreign service: a key of ROLES, or "other".

    @property
    def own(self) -> tuple[Service, ...]:
        return (self.main, *filter(is_started, self.siblings))

    def select(self, *roles: str) -> list[Service]:
        return [service for service in self.foreign if self.roles[service.name] in roles]


def classify_service(service: Service) -> str:
    name = service.pulled_name or service.name
    role = next((role for role in ROLES if re.fullmatch(ROLES[role], name)), "other")
    is_tool = re.fullmatch(ROLES["tool"], service.name) or not is_for_production(service.name)
    return "tool" if is_tool or PERMISSIONS.fullmatch(" ".join(service.words)) else role


def _assign_roles(
    application: Application, path: str, main: Service, others: list[Service]
) -> dict[str, str]:
    """Classify the services. Stead runs one server of each kind, and prefers the started ones."""
    roles: dict[str, str] = {}
    for service in sorted(
        others, key=lambda one: (not is_started(one), one.name not in main.depends_on)
    ):
        role = classify_service(service)
        is_watcher = get_dockerfile(service) == get_dockerfile(main) and any(
            is_source(application, path, mount) for mount in service.volumes
        )
        is_replica = service.build and (service.build, service.words, service.environment) == (
            main.build,
            main.words,
            main.environment,
        )
        if is_started(service) and not is_watcher and not is_replica:
            role = "other" if role in CLIENTS and role in roles.values() else role
        elif role != "proxy":
            databases = {kind for kind in CLIENTS if CLIENTS[kind].is_sql}
            role = "other" if role in databases and databases.isdisjoint(roles.values()) else "tool"
        roles[service.name] = role
    return roles


def _activate_profiles(file: ComposeFile, main: Service) -> None:
    """Enable the services that the main one shares a profile with, depends on or names."""
    active = {*main.profiles, *(["worker"] if main.profiles else [])}
    if not file.selection.profiles:
        active |= PRODUCTION_WORDS
    words = re.findall(r"[\w.-]+", " ".join((main.environment | main.samples).values()))
    for service in file.services.values():
        is_named = service.name in words and classify_service(service) in CLIENTS
        if active.intersection(service.profiles) or service.name in main.depends_on or is_named:
            service.profiles.clear()


def get_dockerfile(service: Service) -> str:
    build = service.build
    return posixpath.normpath(posixpath.join(build.context, build.dockerfile)) if build else ""


def find_composition(
    application: Application, files: Mapping[str, ComposeFile], image: Image, ports: Collection[int]
) -> Composition:
    """Return the first file that runs the image, preferring those that mount no source code."""
    compositions = []
    for path, file in files.items():
        own = _list_own_services(application, list(file.services.values()), image, ports)
        if not own:
            continue
        awaited = find_awaited(filter(is_started, file.services.values()))
        awaited |= {one.name for one in own if "migrat" in one.name and is_started(one)}
        main = min(
            own,
            key=lambda service: (
                service.name in awaited,
                not is_started(service),
                not is_for_production(service.name),
                not (service.ports or service.expose),
                service.name not in MAIN_NAMES,
                bool(service.command),
            ),
        )
        _activate_profiles(file, main)
        awaited |= find_awaited([main])
        siblings = [
            service
            for service in own
            if service is not main
            and (service.command or service.entrypoint)
            and (not service.build or not main.build or service.build.target == main.build.target)
            and service.user == main.user
            and is_for_production(service.name)
        ]
        others = [service for service in file.services.values() if service not in (main, *siblings)]
        build_name = f"{main.build.dockerfile} {main.build.target}" if main.build else ""
        mounted_files = (
            mount.target for mount in main.volumes if FILE_NAME.fullmatch(mount.target)
        )
        compositions.append(
            Composition(
                path=path,
                file=file,
                main=main,
                awaited=awaited,
                siblings=tuple(siblings),
                foreign=tuple(others),
                roles=_assign_roles(application, path, main, others),
                is_development=not all(map(is_for_production, (build_name, *mounted_files)))
                or any(is_source(application, path, mount) for mount in main.volumes),
            )
        )
    return min(compositions, key=lambda entry: entry.is_development, default=Composition())


def _list_own_services(
    application: Application, services: list[Service], image: Image, ports: Collection[int]
) -> list[Service]:
    def simplify(name: str) -> str:
        return re.sub(r"[^a-z0-9]", "", name.lower())

    name = simplify(get_image_name(image.reference) or application.name)
    named = [service for service in services if simplify(get_image_name(service.image)) == name]
    if not image.dockerfile:
        return named
    # An official image, such as nginx, has no namespace.
    published = [
        service
        for service in services
        if "/" in service.image
        and not service.build
        and classify_service(service) == "other"
        and not re.fullmatch("|".join(UNPACKAGED_SERVICES.values()), service.pulled_name)
    ]
    title = simplify(application.texts.get("README.md", "")[:500])
    matches = (
        [service for service in services if get_dockerfile(service) == image.dockerfile]
        or [service for service in named if service.image]
        or [
            service
            for service in published
            if simplify(service.name) in (name, *MAIN_NAMES)
            or simplify(get_image_name(service.image)) in title
            or (len(services) == 1 and any(port.target in ports for port in service.ports))
        ][:1]
        or [service for service in services if not is_for_production(get_dockerfile(service))][:1]
        or [service for service in services if get_dockerfile(service) == "Dockerfile"]
    )
    images = {service.image for service in matches} - {""}
    return [service for service in services if service in matches or service.image in images]


def require_unprivileged(composition: Composition) -> None:
    for service in composition.own:
        paths = (path for mount in service.volumes for path in (mount.source, mount.target))
        socket = next((path for path in paths if path.endswith(ENGINE_SOCKETS)), "")
        if service.privileged or socket:
            raise PlanError(
                f"service {service.name} in {composition.path}",
                f"asks for {socket or 'privileged mode'}, which would give it control of the host",
                next="if the application works without it, remove that line and try again",
                privileged=True,
            )


def list_mounted_files(application: Application, compose_path: str, mount: Mount) -> list[str]:
    """Return the application's files that a mount puts into the container."""
    if mount.kind != "bind":
        return []
    source = re.sub(r"^\$\{?PWD\}?", ".", mount.source)
    source = posixpath.normpath(posixpath.join(posixpath.dirname(compose_path), source))
    return [
        path
        for path in application.files
        if (source == "." or is_within(path, source))
        and not path.endswith(("keep", ".gitignore", "README", "README.md"))
    ]


def is_source(application: Application, compose_path: str, mount: Mount) -> bool:
    files = list_mounted_files(application, compose_path, mount)
    has_code = any(posixpath.splitext(path)[1] in SOURCE_SUFFIXES for path in files)
    return compose_path in files or (
        has_code and not mount.is_read_only and not FILE_NAME.fullmatch(mount.target)
    )


def classify_mount(application: Application, composition: Composition, mount: Mount) -> str:
    """Return the key of [image] to which a mount belongs, or "" if it holds no data."""
    name = posixpath.basename(mount.target)
    if not is_storable_path(mount.target) or mount.is_read_only or name in BUILD_OUTPUT:
        return ""
    if mount.kind == "tmpfs":
        return "disposable"
    if mount.kind != "bind":  # In development, anonymous volumes shield build output.
        return "" if composition.is_development and not mount.source else "volumes"
    if (
        mount.source == "/"
        or is_within(mount.source, *HOST_PATHS)
        or name.endswith((".crt", ".key", ".pem"))
    ):
        return ""
    if DATABASE_FILE_NAME.fullmatch(name):
        return "data_files"
    # A volume would hide the later versions of the repository's files.
    has_files = list_mounted_files(application, composition.path, mount)
    if has_files and (is_source(application, composition.path, mount) or "data" not in name):
        return ""
    return "data_files" if FILE_NAME.fullmatch(name) else "volumes"
