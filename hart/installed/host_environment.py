"""Give a package's programs the host's certificate authorities (CAs) and a cache directory.

Only variables that act as a default or an addition are set. REQUESTS_CA_BUNDLE and CURL_CA_BUNDLE
are not, because Python's requests prefers them to an application's `Session.verify`.

Binlinks must work without Stead, so `render_launcher` states the same rules as a shell script.
"""

from __future__ import annotations

import os
import shlex
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.installed.link_readers import render_script

CA_BUNDLES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
)
# `id` and `mkdir` may be binlinks too. They get XDG_CACHE_HOME so that they do not recurse.
LAUNCHER: Final = """\
{exports}
for _stead_path in "${{SSL_CERT_FILE-}}" {bundles}; do
  if [ -s "$_stead_path" ]; then
    [ -n "${{SSL_CERT_DIR-}}" ] || export SSL_CERT_FILE="$_stead_path"
    export NODE_EXTRA_CA_CERTS="${{NODE_EXTRA_CA_CERTS-$_stead_path}}"
    break
  fi
  [ -z "${{SSL_CERT_FILE+set}}" ] || break
done
if [ -z "${{XDG_CACHE_HOME-}}" ] && [ ! -w "${{HOME-}}" ] && [ ! -w "${{HOME-}}/.cache" ]; then
  _stead_path=${{TMPDIR:-/tmp}}/stead-cache-$(XDG_CACHE_HOME=/ command -p id -u)
  XDG_CACHE_HOME=/ command -p mkdir -m 700 "$_stead_path"
  if [ ! -L "$_stead_path" ] && [ -d "$_stead_path" ] && [ -O "$_stead_path" ]; then
    export XDG_CACHE_HOME="$_stead_path"
  fi
fi 2>/dev/null
exec {command} "$@"\
"""


def find_ca_bundle() -> str | None:
    return next(filter(_has_content, CA_BUNDLES), None)


def add_ca_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Point OpenSSL and Node.js to SSL_CERT_FILE, which defaults to the host's CAs."""
    bundle = environ.get("SSL_CERT_FILE", find_ca_bundle())
    if not bundle or not _has_content(bundle):
        return dict(environ)
    defaults = {"NODE_EXTRA_CA_CERTS": bundle}
    if not environ.get("SSL_CERT_DIR"):  # Some libraries, such as httpx, would prefer the file.
        defaults["SSL_CERT_FILE"] = bundle
    return {**defaults, **environ}


def add_cache_directory(environ: Mapping[str, str]) -> dict[str, str]:
    """Set XDG_CACHE_HOME to a private directory if the current user cannot write to HOME."""
    home = environ.get("HOME", "")
    is_writable = os.access(home, os.W_OK) or os.access(f"{home}/.cache", os.W_OK)
    if is_writable or environ.get("XDG_CACHE_HOME"):
        return dict(environ)
    parent = environ.get("TMPDIR") or "/tmp"  # noqa: S108  the owner is checked below
    directory = Path(parent, f"stead-cache-{os.geteuid()}")
    with suppress(OSError):  # Most programs also work without a cache.
        directory.mkdir(0o700, exist_ok=True)
        status = directory.lstat()
        if stat.S_ISDIR(status.st_mode) and status.st_uid == os.geteuid():
            return {**environ, "XDG_CACHE_HOME": str(directory)}
    return dict(environ)


def render_launcher(program: Path, variables: Mapping[str, str]) -> str:
    """Return a script that runs a program as `stead pkg exec` does, with a package's variables."""
    exports, env_arguments = [], []
    for name, value in variables.items():
        export = f"export {name}={shlex.quote(value)}"
        if name == "PATH":
            exports.append(export + '"${PATH:+:$PATH}"')
        elif name == "SSL_CERT_FILE":
            exports.append('[ -n "${SSL_CERT_FILE+set}" ] || ' + export)
        elif name.isascii() and name.isidentifier():
            exports.append(export)
        else:  # A shell cannot assign this name.
            env_arguments.append(f"{name}={value}")
    wrapper = ["/usr/bin/env", "--", *env_arguments] if env_arguments else []
    commands = LAUNCHER.format(
        exports="\n".join(exports),
        bundles=shlex.join(CA_BUNDLES),
        command=shlex.join([*wrapper, str(program)]),
    )
    return render_script(program, commands)


def _has_content(file: str) -> bool:
    try:
        return Path(file).stat().st_size > 0
    except OSError, ValueError:
        return False
