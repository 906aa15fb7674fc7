"""Read what the configuration of a Compose file's reverse proxy declares."""

from __future__ import annotations

import posixpath
import re
from typing import Final

from builder.detect.application import Application
from builder.detect.image.composition import Composition, get_dockerfile, list_mounted_files
from builder.detect.image.dockerfiles import list_copied_paths
from hart.image.settings import is_storable_path, is_within

PROXY_FILE: Final = re.compile(r".*(?:\.conf(?:\.\w+)?|\.template|Caddyfile[^/]*)")
# Matches a directory in a block of nginx or Caddy, or outside such a block.
DIRECTORY: Final = re.compile(
    r"(?:(?P<block>location|handle_path|handle)\s+(?:\^~\s*)?(?P<url>/[\w./-]*)\*?\s*\{[^{}]*?)?"
    r"\b(?P<kind>alias|root)\s+(?:\*\s+)?(?P<path>/[\w./-]+)"
)


def read_configuration(application: Application, composition: Composition) -> str:
    paths = []
    for proxy in composition.select("proxy"):
        for mount in proxy.volumes:
            paths += list_mounted_files(application, composition.path, mount)
        for name in list_copied_paths(application.texts.get(get_dockerfile(proxy), "")):
            top = posixpath.normpath(f"{proxy.build.context if proxy.build else ''}/{name}")
            paths += [path for path in application.files if is_within(path, top)]
    texts = (application.texts.get(path, "") for path in filter(PROXY_FILE.fullmatch, paths))
    return re.sub(r"#.*", "", "\n".join(texts))


def find_static(text: str, composition: Composition) -> dict[str, str]:
    """Map the public URL paths to the directories that the proxy shares with the application."""
    targets = {mount.source: mount.target for mount in composition.main.volumes if mount.source}
    mounts = [mount for proxy in composition.select("proxy") for mount in proxy.volumes]
    static = {}
    for match in DIRECTORY.finditer(text):
        url, path = (match["url"] or "").rstrip("/"), match["path"].rstrip("/")
        if match["kind"] == "root" and match["block"] != "handle_path":
            path += url
        block = match[0] + text[match.end() :].partition("}")[0]
        is_public = bool(url) or (match["kind"] == "root" and path.endswith("/public"))
        if is_public and not re.search(r"\b(?:internal|deny|auth_\w+|basic_?auth)\b", block):
            for mount in mounts:
                if mount.source in targets and is_within(path, mount.target):
                    static[url or "/"] = targets[mount.source] + path.removeprefix(mount.target)
    return {url: path for url, path in static.items() if is_storable_path(path)}
