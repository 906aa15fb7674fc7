"""The reverse proxy's rules that restrict a site, which are in its table `[sites.SERVICE]`."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final, NamedTuple

from hart.config.layers import merge

PASSWORD_KEY: Final = "password-sha256"  # noqa: S105  This is the name of a key.
NETWORKS_KEY: Final = "allow-from"
RESTRICTIONS: Final = {PASSWORD_KEY: "password", NETWORKS_KEY: "address list"}
# No password has this hash. It keeps a site closed until the user has generated a password.
NO_PASSWORD_YET: Final = "0" * 64


class Restriction(NamedTuple):
    """A site's password hash or its list of networks. `key` is one of RESTRICTIONS."""

    service: str
    key: str
    value: str | list[str]


class SiteRestrictions:
    """The source of the restrictions that a proxy enforces beside those of its configuration.

    The fleet feature replaces it. This one describes a host without that feature.
    """

    def list_required(self) -> tuple[Restriction, ...]:
        return ()

    def find_restricting_revision(self, service: str) -> int:
        """Return the revision of the project that restricts a site, or 0."""
        return 0


def get_password_path(service: str) -> tuple[str, ...]:
    return ("sites", service, PASSWORD_KEY)


def get_rules(proxy_config: Mapping[str, Any], service: str) -> Mapping[str, Any]:
    sites = proxy_config.get("sites")
    rules = sites.get(service) if isinstance(sites, Mapping) else None
    return rules if isinstance(rules, Mapping) else {}


def list_restrictions(proxy_config: Mapping[str, Any]) -> Iterator[Restriction]:
    sites = proxy_config.get("sites")
    for service in sites if isinstance(sites, Mapping) else ():
        rules = get_rules(proxy_config, service)
        yield from (Restriction(service, key, rules[key]) for key in RESTRICTIONS if rules.get(key))


def is_stricter(restriction: Restriction, present: object) -> bool:
    """Return whether a restriction admits only some of the visitors that its key's value admits."""
    if not present:
        return bool(restriction.value)
    if isinstance(present, list) and isinstance(restriction.value, list) and restriction.value:
        return set(restriction.value) < set(present)
    return False


def add_restrictions(
    proxy_config: Mapping[str, Any], restrictions: Iterable[Restriction]
) -> Mapping[str, Any]:
    """Return a configuration with those of the restrictions that are stricter than its own."""
    for restriction in restrictions:
        service, key, value = restriction
        if is_stricter(restriction, get_rules(proxy_config, service).get(key)):
            proxy_config = merge(proxy_config, {"sites": {service: {key: value}}})
    return proxy_config


def hash_password(password: str) -> str:
    return hashlib.sha256(password.encode()).hexdigest()
