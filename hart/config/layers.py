"""Merge configuration layers, and record which layer set each value.

The layers are, in order of increasing precedence:
- the package's default.toml
- the environment (`HAB_<NAME>`, then `STEAD_<NAME>`)
- the operator's user.toml
- the configuration stored in the ring

Tables are merged. All other values, including arrays, are replaced. A layer cannot remove a key. A
layer that is nested too deeply is an error, whereas Habitat ignores it.

Dotted keys use TOML syntax, such as `a.b."odd key"`. Validation is in schema.py.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Any, Final

from hart.config.json_text import describe_syntax_error
from hart.config.schema import Problem, Schema, default_problems, redact
from hart.ident import Ident
from hart.toml import loads
from steadlib.errors import ConfigError, FormatError, LimitError
from steadlib.files import read_optional
from steadlib.limits import CONFIG_DEPTH, KIB, TOML_MAX
from steadlib.text import decode_text

# Size limit of HAB_<NAME>, equal to the kernel's limit for one variable (MAX_ARG_STRLEN).
CONFIG_ENVIRONMENT_MAX: Final = 128 * KIB
PACKAGE_LAYER: Final = "package"  # The name of the layer with the defaults.
__all__ = [
    "Problem",
    "Schema",
    "default_problems",
    "dotted",
    "environment_layer",
    "host_layers",
    "key_path",
    "layered",
    "merge",
    "redact",
]

BARE_KEY = re.compile(r"[A-Za-z0-9_-]+")
# A TOML string in double or single quotes.
QUOTED: Final = re.compile(r'"(?:[^"\\]|\\.)*"|\'[^\']*\'')
# These variables configure `hab` and `stead` themselves, never a package with a matching name.
RESERVED: Final = frozenset(
    {
        "HAB_AUTH_TOKEN",
        "HAB_BINLINK_DIR",
        "HAB_BLDR_CHANNEL",
        "HAB_BLDR_URL",
        "HAB_CACHE_KEY_PATH",
        "HAB_LISTEN_GOSSIP",
        "HAB_LISTEN_HTTP",
        "HAB_ORIGIN",
        "HAB_RING",
        "HAB_RING_KEY",
        "HAB_SUP_GATEWAY_AUTH_TOKEN",
        "STEAD_BINLINK_DIR",
        "STEAD_CHANNEL",
        "STEAD_DEPOT_URL",
        "STEAD_GATEWAY_AUTH_TOKEN",
        "STEAD_KEYS",
        "STEAD_LISTEN_GOSSIP",
        "STEAD_LISTEN_HTTP",
        "STEAD_ORIGIN",
        "STEAD_PROXY",
        "STEAD_RING",
        "STEAD_RING_KEY",
        "STEAD_ROOT",
        "STEAD_SUP_TOKEN",
        "STEAD_SUP_URL",
        "STEAD_TOKEN",
        "STEAD_ZONE",
    }
)


def host_layers(
    ident: Ident, default_config: str, name: str, environ: Mapping[str, str], user_file: Path
) -> list[tuple[str, Mapping[str, Any]]]:
    """Return this host's configuration layers for the service `name`.

    The result is a list of (layer name, values) pairs in order of increasing precedence.
    """
    layers: list[tuple[str, Mapping[str, object]]] = [
        (PACKAGE_LAYER, _load_defaults(default_config, f"default.toml of {ident}"))
    ]
    layers.append(("environment", environment_layer(name, environ)))
    if (text := read_optional(user_file, limit=TOML_MAX)) is not None:
        layers.append((str(user_file), loads(text, thing=str(user_file))))
    return layers


# Every render needs the defaults. Caching is safe because `layered` copies its input.
@lru_cache(maxsize=64)
def _load_defaults(text: str, file_name: str) -> Mapping[str, object]:
    return loads(text, thing=file_name)


def merge(*layers: Mapping[str, Any]) -> dict[str, Any]:
    """Merge the layers into a new table, with later layers taking precedence.

    Raise LimitError if a layer is nested too deeply.
    """
    merged, _ = layered([(f"layer {number}", layer) for number, layer in enumerate(layers, 1)])
    return merged


def layered(
    layers: Sequence[tuple[str, Mapping[str, Any]]],
) -> tuple[dict[str, Any], dict[str, str]]:
    """Merge (name, layer) pairs, and return the result and the source of each value.

    The sources map each dotted key to the name of the layer that set it. An empty table counts as a
    value. Raise a LimitError that names the layer if one is nested deeper than CONFIG_DEPTH.
    """
    merged: dict[str, object] = {}
    sources: dict[str, object] = {}  # Mirrors `merged`, with a layer name in place of each value.
    table_sources: dict[tuple[str, ...], str] = {}  # The last layer that defined each table.
    for name, layer in layers:
        _merge_layer(merged, sources, table_sources, layer, name, path=())
    flat: dict[str, str] = {}
    _flatten(sources, table_sources, path=(), flat=flat)
    return merged, flat


def _merge_layer(
    merged: dict[str, Any],
    sources: dict[str, Any],
    table_sources: dict[tuple[str, ...], str],
    layer: Mapping[str, Any],
    layer_name: str,
    path: tuple[str, ...],
) -> None:
    for key, value in layer.items():
        child_path = (*path, key)
        if isinstance(value, Mapping):
            _check_depth(len(child_path), layer_name)
            if not isinstance(merged.get(key), dict):
                merged[key] = {}
                sources[key] = {}
            table_sources[child_path] = layer_name
            _merge_layer(merged[key], sources[key], table_sources, value, layer_name, child_path)
        else:
            merged[key] = _copy(value, layer_name, len(child_path))
            sources[key] = layer_name


def _copy(value: Any, layer_name: str, depth: int) -> Any:
    """Return a deep copy of a value, enforcing the depth limit."""
    if isinstance(value, Mapping):
        _check_depth(depth, layer_name)
        return {key: _copy(inner, layer_name, depth + 1) for key, inner in value.items()}
    if isinstance(value, list | tuple):
        _check_depth(depth, layer_name)
        return [_copy(inner, layer_name, depth + 1) for inner in value]
    return value


def _check_depth(depth: int, layer_name: str) -> None:
    if depth > CONFIG_DEPTH:
        raise LimitError(
            f"configuration, {layer_name}",
            f"is nested more than {CONFIG_DEPTH} levels deep",
            next="reduce the nesting",
        )


def _flatten(
    sources: Mapping[str, Any],
    table_sources: Mapping[tuple[str, ...], str],
    path: tuple[str, ...],
    flat: dict[str, str],
) -> None:
    """Add the source of each value below `path` to `flat`, by dotted key."""
    for key, source in sources.items():
        child_path = (*path, key)
        if not isinstance(source, dict):
            flat[dotted(child_path)] = source
        elif source:
            _flatten(source, table_sources, child_path, flat)
        else:  # An empty table counts as a value.
            flat[dotted(child_path)] = table_sources[child_path]


def dotted(path: Sequence[str]) -> str:
    """Join a key path in TOML syntax, for example `a.b."odd key"`."""
    return ".".join(key if BARE_KEY.fullmatch(key) else _quote_key(key) for key in path)


def _quote_key(key: str) -> str:
    """Quote a TOML key. The rules are those of JSON, except that DEL must be escaped."""
    return json.dumps(key, ensure_ascii=False).replace("\x7f", "\\u007f")


def key_path(key: str) -> list[str]:
    """Split a dotted TOML key into its parts, or raise FormatError."""
    if "=" in QUOTED.sub("", key) or "\n" in key:
        raise FormatError(
            f"key {key[:80]!r}",
            "is not a valid key",
            next='use a dotted key such as http.port or http."odd key"',
        )
    # Let the TOML parser split the key, and then walk down the nested tables that it returns.
    table: Any = loads(f"{key} = 0", thing=f"key {key[:80]}")
    path = []
    while isinstance(table, Mapping):
        if len(table) != 1:
            raise FormatError(
                f"key {key[:80]!r}",
                "is not a valid key",
                next='use a dotted key such as http.port or http."odd key"',
            )
        ((name, table),) = table.items()
        path.append(name)
    return path


def variables(name: str) -> list[str]:
    """Return the environment variables that configure a package, except reserved ones."""
    upper = name.upper().replace("-", "_")
    return [variable for variable in (f"HAB_{upper}", f"STEAD_{upper}") if variable not in RESERVED]


def environment_layer(name: str, environ: Mapping[str, str]) -> dict[str, Any]:
    """Return a package's configuration layer from the environment.

    `STEAD_<NAME>` is merged over `HAB_<NAME>`. Each is parsed as TOML, or as JSON if that fails.
    The layer is empty if neither is set. A ConfigError names the variable but omits its value,
    which may be secret.
    """
    layers = [
        _read_variable(variable, environ[variable])
        for variable in variables(name)
        if variable in environ
    ]
    return merge(*layers)


def _read_variable(variable: str, text: str) -> dict[str, object]:
    subject = f"environment variable {variable}"
    # The text may come from a file, as in HAB_SHOP="$(cat shop.json)".
    text = decode_text(text, subject=subject)
    if len(text) > CONFIG_ENVIRONMENT_MAX:
        raise ConfigError(subject, f"is larger than {CONFIG_ENVIRONMENT_MAX} bytes")
    try:
        return loads(text, thing=subject)
    except LimitError as error:
        toml_cause = error.cause
        # Deeply nested JSON can also exceed a TOML limit, so let the JSON parser report on it.
        if not text.lstrip().startswith("{"):
            raise ConfigError(subject, error.cause) from None
    except FormatError as error:
        toml_cause = error.cause
    try:
        data = json.loads(
            text, object_pairs_hook=_reject_duplicate_keys, parse_constant=_reject_constant
        )
        if not isinstance(data, dict):
            raise ConfigError(subject, "is JSON, but not an object", next='{"key": "value"}')
        _check_json(data, depth=1)
    except RecursionError:
        raise ConfigError(subject, f"is nested more than {CONFIG_DEPTH} levels deep") from None
    except json.JSONDecodeError as error:
        cause = f"is neither TOML ({toml_cause}) nor JSON ({describe_syntax_error(text, error)})"
        raise ConfigError(subject, cause, next=f"{variable}='key = \"value\"'") from None
    except ValueError as error:
        raise ConfigError(subject, f"is JSON with an unsupported value: {error}") from None
    return data


def _reject_duplicate_keys(pairs: list[tuple[str, Any]]) -> dict[str, object]:
    table = dict(pairs)
    if len(table) != len(pairs):
        raise ValueError("duplicate key")
    return table


def _reject_constant(name: str) -> Any:
    raise ValueError(f"{name} is not a number")


def _check_json(value: Any, depth: int) -> None:
    """Raise ValueError for JSON values that TOML cannot represent.

    These include null, unpaired surrogates and integers of more than 64 bits.
    """
    if depth > CONFIG_DEPTH:
        raise ValueError(f"it is nested more than {CONFIG_DEPTH} levels deep")
    if value is None:
        raise ValueError("null is not supported")
    if isinstance(value, str):
        value.encode()  # UnicodeEncodeError is a subclass of ValueError.
    elif isinstance(value, float) and value in (float("inf"), float("-inf")):
        raise ValueError("a number is too large")
    elif isinstance(value, int) and not -(2**63) <= value < 2**63:
        raise ValueError("an integer has more than 64 bits")
    elif isinstance(value, dict):
        for key, inner in value.items():
            key.encode()  # Reject unpaired surrogates in keys too.
            _check_json(inner, depth + 1)
    elif isinstance(value, list):
        for inner in value:
            _check_json(inner, depth + 1)


def get_path(table: Mapping[str, object], path: Sequence[str]) -> Any:
    value: Any = table
    for part in path:
        value = value.get(part) if isinstance(value, Mapping) else None
    return value
