"""Pebble, the test server of Let's Encrypt, on loopback, with a name server of its own. Built once
from its Go module.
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

from supervisor.cluster.certificates.pem import new_key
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
    """`trust`: the certificate of the server itself; `http_port`: where it looks for answers to its
    challenges.
    """

    directory: str
    trust: Path
    http_port: int
    log: Path
    management: str
    roots: str

    def root(self) -> str:
        """The certificate with which it signs."""
        context = ssl.create_default_context(cafile=self.trust)
        context.check_hostname = False
        with urllib.request.urlopen(self.roots, context=context, timeout=30) as answer:
            return answer.read().decode()

    def point(self, name: str, *addresses: str) -> None:
        """DNS has these addresses for the name, and 127.0.0.1 for every other one."""
        self._tell("clear-a", {"host": name})
        self._tell("add-a", {"host": name, "addresses": list(addresses)})

    def forget(self, name: str) -> None:
        """DNS does not know the name."""
        self._tell("set-servfail", {"host": name})

    def text(self, name: str, text: str) -> None:
        """DNS has this text for the name; none if it is empty."""
        self._tell(
            *(("set-txt", {"host": name, "value": text}) if text else ("clear-txt", {"host": name}))
        )

    def remember(self, name: str) -> None:
        self._tell("clear-servfail", {"host": name})

    def _tell(self, what: str, said: object) -> None:
        with urllib.request.urlopen(
            f"{self.management}/{what}", json.dumps(said).encode(), timeout=30
        ) as answer:
            assert answer.status == 200


@contextmanager
def pebble(
    folder: Path,
    *,
    needs_binding: bool = False,
    bad_nonces: int = 5,
    at: tuple[str, str] | None = None,
) -> Iterator[Pebble]:
    """`needs_binding`: it opens accounts only with BINDING. `bad_nonces`: the percentage that it
    rejects. `at`: its name and address in a network of hosts, with the usual ports.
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
    silent = [f"-{each}=" for each in ("http01", "https01", "tlsalpn01", "doh", "defaultIPv6")]
    with ExitStack() as stack:
        log = stack.enter_context((folder / "log").open("w"))
        for argv in (
            [
                "pebble-challtestsrv",
                f"-dnsserver={address}:{dns}",
                f"-management=127.0.0.1:{control}",
                *silent,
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
        found = Pebble(
            directory=f"https://{name}:{api}/dir",
            trust=folder / "cert.pem",
            http_port=http,
            log=folder / "log",
            management=f"http://127.0.0.1:{control}",
            roots=f"https://127.0.0.1:{management}/roots/0",
        )
        urls = (f"{found.management}/", f"http://{address}:{api}/")
        until("Pebble responds", lambda: all(map(responds, urls)))
        yield found


def responds(url: str) -> bool:
    """Return True for any HTTP response, and raise OSError if there is none."""
    try:
        urllib.request.urlopen(url, timeout=10).close()
    except urllib.error.HTTPError as error:
        error.close()
    return True
