"""Helpers for running Pebble, Let's Encrypt's ACME test server, with its own DNS server.

Both programs are built once from their Go module.
"""

from __future__ import annotations

import json
import os
import ssl
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from supervisor.certificates.pem import new_key
from tests.support.build_cache import build_once
from tests.support.certificates.self_signed import certificate_for
from tests.support.ports import free_port
from tests.support.waiting import until

VERSION = "v2.10.3"
PROGRAMS = ("pebble", "pebble-challtestsrv")
BINDING = {"kid": "kid-1", "key": "c2VjcmV0IG9mIHRoZSB0ZXN0cywgbG9uZyBlbm91Z2ggZm9yIEhTMjU2"}


def programs() -> Path:
    """Return the directory with both programs."""
    modules = [f"github.com/letsencrypt/pebble/v2/cmd/{name}@{VERSION}" for name in PROGRAMS]

    def build(entry: Path) -> None:
        environment = os.environ | {"GOBIN": str(entry)}
        subprocess.run(["go", "install", *modules], check=True, env=environment)

    return build_once("pebble", lambda: modules, build)


@dataclass(frozen=True, slots=True, kw_only=True)
class Pebble:
    """A running Pebble server.

    `directory` is its ACME directory URL, `trust` is its TLS certificate, and `http_port` is the
    port on which it validates HTTP-01 challenges.
    """

    directory: str
    trust: Path
    http_port: int
    log: Path
    management: str
    roots: str

    def root(self) -> str:
        """Return the root certificate of the chains that Pebble issues."""
        context = ssl.create_default_context(cafile=self.trust)
        context.check_hostname = False
        with urllib.request.urlopen(self.roots, context=context, timeout=30) as response:
            return response.read().decode()

    def point(self, name: str, *addresses: str) -> None:
        """Set the A records of `name`. Without `at`, all other names resolve to 127.0.0.1."""
        self._configure_dns("clear-a", {"host": name})
        self._configure_dns("add-a", {"host": name, "addresses": list(addresses)})

    def fail_lookups(self, name: str) -> None:
        """Make DNS lookups of `name` fail with SERVFAIL."""
        self._configure_dns("set-servfail", {"host": name})

    def text(self, name: str, text: str) -> None:
        """Set the TXT record of `name`, or delete it if `text` is empty."""
        self._configure_dns(
            *(("set-txt", {"host": name, "value": text}) if text else ("clear-txt", {"host": name}))
        )

    def restore_lookups(self, name: str) -> None:
        """Make DNS lookups of `name` succeed again."""
        self._configure_dns("clear-servfail", {"host": name})

    def _configure_dns(self, command: str, payload: object) -> None:
        with urllib.request.urlopen(
            f"{self.management}/{command}", json.dumps(payload).encode(), timeout=30
        ) as response:
            assert response.status == 200


@contextmanager
def pebble(
    folder: Path,
    *,
    needs_binding: bool = False,
    bad_nonces: int = 5,
    at: tuple[str, str] | None = None,
) -> Iterator[Pebble]:
    """Run Pebble and its DNS server.

    With `needs_binding`, new accounts require the external account binding `BINDING`. `bad_nonces`
    is the percentage of nonces to reject. `at` gives Pebble's hostname and address in a multi-host
    network, where it uses the standard DNS and HTTP ports.
    """
    folder.mkdir(parents=True, exist_ok=True)
    api, management, http, dns, control = (free_port() for _ in range(5))
    name, address = at or ("localhost", "127.0.0.1")
    http, dns = (80, 53) if at else (http, dns)
    key = new_key()
    (folder / "key.pem").write_bytes(key)
    (folder / "cert.pem").write_bytes(certificate_for(name, key=key))
    settings = {
        "listenAddress": f"{address}:{api}",
        "managementListenAddress": f"127.0.0.1:{management}",
        "certificate": str(folder / "cert.pem"),
        "privateKey": str(folder / "key.pem"),
        "httpPort": http,
        "tlsPort": free_port(),
        "externalAccountBindingRequired": needs_binding,
        "externalAccountMACKeys": {BINDING["kid"]: BINDING["key"]},
    }
    (folder / "config.json").write_text(json.dumps({"pebble": settings}))
    environ = {
        **os.environ,
        "PEBBLE_VA_NOSLEEP": "1",
        "PEBBLE_AUTHZREUSE": "0",
        "PEBBLE_WFE_NONCEREJECT": str(bad_nonces),
    }
    disabled_features = [
        f"-{feature}=" for feature in ("http01", "https01", "tlsalpn01", "doh", "defaultIPv6")
    ]
    if at:  # A default address would hide an application's use of an unknown host name.
        disabled_features.append("-defaultIPv4=")
    with ExitStack() as stack:
        log = stack.enter_context((folder / "log").open("w"))
        for argv in (
            [
                "pebble-challtestsrv",
                f"-dnsserver={address}:{dns}",
                f"-management=127.0.0.1:{control}",
                *disabled_features,
            ],
            [
                "pebble",
                "-config",
                str(folder / "config.json"),
                f"-dnsserver={address}:{dns}",
                "-strict",
            ],
        ):
            process = subprocess.Popen(
                [programs() / argv[0], *argv[1:]], stdout=log, stderr=log, env=environ
            )
            stack.callback(process.wait)
            stack.callback(process.kill)
        server = Pebble(
            directory=f"https://{name}:{api}/dir",
            trust=folder / "cert.pem",
            http_port=http,
            log=folder / "log",
            management=f"http://127.0.0.1:{control}",
            roots=f"https://127.0.0.1:{management}/roots/0",
        )
        urls = (f"{server.management}/", f"http://{address}:{api}/")
        until("Pebble responds", lambda: all(map(responds, urls)))
        yield server


def responds(url: str) -> bool:
    """Return True for any HTTP response, and raise OSError if there is none."""
    try:
        urllib.request.urlopen(url, timeout=10).close()
    except urllib.error.HTTPError as error:
        error.close()
    return True
