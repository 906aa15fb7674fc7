"""Tell which settings a plan needs because a `core` server was replaced with conda-forge's.

Habitat compiles its nginx with the user `hab`, logs on standard output and temporary files in the
service directory. conda-forge's runs workers as `nobody`, and writes into its own package.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

NGINX_MAIN_DIRECTIVES: Final = {
    "user": "hab hab",
    "error_log": "stderr",
    "pid": "{{pkg.svc_var_path}}/nginx.pid",
}
NGINX_HTTP_DIRECTIVES: Final = {"access_log": "/dev/stdout"} | {
    f"{name}_temp_path": "{{pkg.svc_var_path}}/" + name
    for name in ("client_body", "proxy", "fastcgi", "scgi", "uwsgi")
}
# Other servers with default paths in their installation directory: the program, and what to set.
OTHER_SERVERS: Final = {
    "openldap": ("slapd", "the configuration (-f or -F), the user (-u) and each `directory`"),
    "openssh": ("sshd", "the configuration (-f), logging (-e), `HostKey` and `PidFile`"),
    "php": ("php-fpm", "the configuration (-y), `error_log` and each pool's `user` and `group`"),
}


def iter_server_warnings(
    replaced: Collection[str], run_command: str, templates: Iterable[str], user: str
) -> Iterator[str]:
    """Yield a warning for each replaced server whose defaults the service may rely on."""
    if "core/nginx" in replaced:
        options = re.findall(r"""-g\s*["']([^"']*)""", run_command)
        main, http = list_missing_nginx_directives([*templates, *options], user)
        additions = [
            f"`{' '.join(lines)}` {place}"
            for lines, place in ((main, "at the top"), (http, "in the http block"))
            if lines
        ]
        if additions:
            yield (
                "unlike core/nginx, conda-forge's nginx defaults to the user nobody and writes "
                f"into its own package; next: in nginx.conf, add {', and '.join(additions)}"
            )
    for name, (program, settings) in OTHER_SERVERS.items():
        if f"core/{name}" in replaced and re.search(rf"\b{program}\b", run_command):
            yield (
                f"conda-forge's {program} may have other default paths and users than core/{name}; "
                f"next: set {settings}, then depend on conda:{name}"
            )


def list_missing_nginx_directives(
    templates: Iterable[str], user: str
) -> tuple[list[str], list[str]]:
    """Return the lines to add at the top level and in the http block."""
    present = {directive for text in templates for directive in _iter_directives(text)}
    is_without_http = ("events", 0) in present and ("http", 0) not in present
    if user != "root":  # nginx changes its user only if it starts as root.
        present.add(("user", 0))
    main = [
        f"{name} {value};"
        for name, value in NGINX_MAIN_DIRECTIVES.items()
        if (name, 0) not in present
    ]
    # A file that the http block includes has these directives at its top level.
    http = [
        f"{name} {value};"
        for name, value in NGINX_HTTP_DIRECTIVES.items()
        if present.isdisjoint({(name, 0), (name, 1)})
    ]
    return main, [] if is_without_http else http


def _iter_directives(template: str) -> Iterator[tuple[str, int]]:
    """Yield the name of each nginx directive with the number of blocks around it."""
    text = re.sub(r"""\{\{\{.*?\}\}\}|\{\{.*?\}\}|".*?"|'.*?'|#.*""", " ", template)
    parts = re.split(r"([;{}])", text)
    depth = 0
    for statement, end in zip(parts[::2], parts[1::2], strict=False):
        if (words := statement.split()) and "=" not in words:  # "user = x" is from another format.
            yield words[0], depth
        depth += {"{": 1, "}": -1, ";": 0}[end]
