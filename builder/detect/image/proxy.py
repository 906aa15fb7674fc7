"""Read what the configuration of a Compose file's reverse proxy declares."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping
from typing import Final

from builder.detect.application import Application
from builder.detect.image.composition import Composition, get_dockerfile, list_mounted_files
from builder.detect.image.dockerfiles import list_copied_paths
from hart.image.settings import is_storable_path, is_within

PROXY_FILE: Final = re.compile(r".*(?:\.conf(?:\.\w+)?|\.template|Caddyfile[^/]*)")
NGINX_ROOT: Final = "/usr/share/nginx/html"  # The official image serves it without configuration.
# Stead's proxy speaks only HTTP, so uWSGI opens a second socket, which lacks keep-alive.
UWSGI_HTTP_PORT: Final = 8079
UWSGI_VARIABLES: Final = {
    "UWSGI_HTTP_SOCKET": f":{UWSGI_HTTP_PORT}",
    "UWSGI_ADD_HEADER": "Connection: close",
}
LOCATIONS: Final = ("location", "handle", "handle_path", "route")
# Matches the directives of nginx and Caddy that do not decide who gets a file.
HARMLESS: Final = re.compile(
    r"(?:alias|root|expires|(?:add_)?header|\w+_log|log_\w+|(?:auto)?index|gzip\w*|brotli\w*|etag"
    r"|try_files|sendfile\w*|tcp_\w+|charset|client_\w+|open_file_\w+|default_type|file_server"
    r"|encode|break|allow all|include \S*mime\.types)(?: .*)?"
)
ACCESS_RULE: Final = re.compile(
    r"(?:^|[;{}\n])\s*(?:auth_\w+|(?:basic|forward)_?auth|deny|internal|secure_link\w*"
    r"|ssl_verify_client|valid_referers|(?:return|respond .*) 40[13])\b"
)


def read_configuration(application: Application, composition: Composition) -> str:
    """Return the proxies' configuration files, and directives for what needs no file."""
    texts = []
    if any(one.has_access_labels for one in (composition.main, *composition.select("proxy"))):
        texts.append("deny all;")
    for proxy in composition.select("proxy"):
        paths = []
        for mount in proxy.volumes:
            paths += list_mounted_files(application, composition.path, mount)
        for name in list_copied_paths(application.texts.get(get_dockerfile(proxy), "")):
            top = posixpath.normpath(f"{proxy.build.context if proxy.build else ''}/{name}")
            paths += [path for path in application.files if is_within(path, top)]
        texts += [application.texts.get(path, "") for path in filter(PROXY_FILE.fullmatch, paths)]
        targets = [mount.target for mount in proxy.volumes]
        if not proxy.build and all(is_within(target, NGINX_ROOT) for target in targets):
            urls = (target.removeprefix(NGINX_ROOT) for target in targets)
            is_stock = re.match(r"nginx(?:[:@]|$)", proxy.image) and not (
                proxy.unread or proxy.words
            )
            rule = (
                ""
                if is_stock and not any(port.is_loopback for port in proxy.ports)
                else "deny all;"
            )
            texts += [f"location {url}/ {{ root {NGINX_ROOT}; {rule} }}" for url in urls]
    return re.sub(r"#.*", "", "\n".join(texts))


def _parse_locations(text: str) -> dict[tuple[str, ...], list[str]]:
    """Map the words that open each location to its directives. The key () has all the others."""
    locations: dict[tuple[str, ...], list[str]] = {(): []}
    stack: list[tuple[str, ...]] = [()]
    text = re.sub(r"""\$\{\w+\}|\{[\w$.,]+\}|["']""", "", text)
    for statement, end in re.findall(r"([^;{}\n]*)(\s*\{|[;}\n]|$)", text):
        words = tuple(statement.split())
        is_location = end.endswith("{") and len(words) > 1 and words[0] in LOCATIONS
        if words and not is_location:
            locations.setdefault(stack[-1], []).append(" ".join(words))
        if end.endswith("{"):
            stack.append(words if is_location else stack[-1])
        elif end == "}" and len(stack) > 1:
            stack.pop()
    return locations


def find_static(text: str, composition: Composition) -> tuple[dict[str, str], dict[str, str]]:
    """Map URL paths to the shared directories: those that are public, and those with rules."""
    targets = {mount.source: mount.target for mount in composition.main.volumes if mount.source}
    mounts = [mount for proxy in composition.select("proxy") for mount in proxy.volumes]
    locations = _parse_locations(text)
    ruled = [key for key in locations if key and not all(map(HARMLESS.fullmatch, locations[key]))]
    public: dict[str, str] = {}
    protected: dict[str, str] = {}
    for key, directives in locations.items():
        match = re.search(r"(?m)^(alias|root) (?:\* )?(/[\w./-]+)$", "\n".join(directives))
        url = key[-1].rstrip("/*") if key else ""
        if not match or not re.fullmatch(r"(?:/[\w.-]+)*", url) or {"~", "~*", "="} & {*key}:
            continue
        path = match[2].rstrip("/") + (
            url if match[1] == "root" and "handle_path" not in key else ""
        )
        has_rules = key in ruled or any(map(ACCESS_RULE.match, locations[()]))
        for other in ruled:  # A regular expression takes precedence over a plain prefix.
            is_below = other[-1] != "/" and f"{other[-1].rstrip('*')}/".startswith(f"{url}/")
            has_rules |= is_below or other[1].startswith("~")
            if url.startswith(other[-1].rstrip("*")):  # A nested location inherits access rules.
                has_rules |= any(map(ACCESS_RULE.match, locations[other]))
        for mount in mounts:
            if mount.source in targets and is_within(path, mount.target):
                directory = targets[mount.source] + path.removeprefix(mount.target)
                if is_storable_path(directory) and (url or path.endswith("/public")):
                    (protected if has_rules else public)[url or "/"] = directory
    return public, protected


def holds_only_assets(application: Application, values: Mapping[str, str], path: str) -> bool:
    """Return whether Django collects its static files in a directory, and keeps uploads outside."""
    names = "|".join(re.escape(name) for name in values if values[name] == path)
    name = re.compile(
        rf"\b(?:{re.escape(posixpath.basename(path))}|STATIC_ROOT)\b"
        rf"""|^ *[\w.]+[(\[]["'](?:{names})["'][)\]]\s*$"""  # The whole value is a variable.
    )
    uses = application.search_all(re.compile(r"\b(STATIC|MEDIA)_ROOT *=((?:.*[(,]\n)*.*)"), ".py")
    has_subdirectory = any(value.rstrip("/").startswith(f"{path}/") for value in values.values())
    settings = {use.match[1] for use in uses if name.search(use.match[2])}
    return settings == {"STATIC"} and not has_subdirectory
