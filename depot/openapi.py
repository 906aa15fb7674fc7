"""Generate an OpenAPI 3.1 document for the depot's HTTP API.

The operations are derived from routes.py, so no route can be left out. Request bodies have to be
listed here by hand. The depot's web pages are not included.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any, Final

from depot import routes
from depot.channels import NAME_PATTERN as CHANNEL
from depot.routes import ACCOUNT, Route
from hart.ident import ORIGIN
from steadlib.limits import PIPELINE_RELEASES_MAX
from steadlib.version import VERSION

TEXT_SCHEMA: Final = {"type": "string"}
FLAG_SCHEMA: Final = {"type": "string", "enum": ["true", "false"]}
# The schemas of path parameters. A parameter that is not listed accepts any text.
PATH_PARAMETER_SCHEMAS: Final[dict[str, object]] = {
    "origin": TEXT_SCHEMA | {"pattern": f"^{ORIGIN.pattern}$", "example": "acme"},
    "name": TEXT_SCHEMA | {"pattern": "^[A-Za-z0-9_-]+$", "example": "web"},
    "version": TEXT_SCHEMA | {"example": "1.2.0"},
    "release": TEXT_SCHEMA | {"pattern": "^[0-9]{14}$", "example": "20260131120000"},
    "revision": TEXT_SCHEMA | {"pattern": "^[0-9]{14}$", "example": "20260131120000"},
    "channel": TEXT_SCHEMA | {"pattern": f"^{CHANNEL.pattern}$", "example": "stable"},
    "member": TEXT_SCHEMA | {"pattern": "^[0-9a-f]{32}$"},
    "user": TEXT_SCHEMA | {"pattern": f"^{ACCOUNT.pattern}$", "example": "ada"},
}
QUERY_PARAMETER_SCHEMAS: Final[dict[str, object]] = {
    "range": {"type": "integer", "description": "The zero-based offset of the first result."},
    "distinct": FLAG_SCHEMA | {"description": "Return package names only, without versions."},
    "forced": FLAG_SCHEMA
    | {"description": "Replace a damaged file by uploading identical content."},
    "all_targets": FLAG_SCHEMA | {"description": "Change all targets of the release in one step."},
    "sandbox": FLAG_SCHEMA,
    "target": TEXT_SCHEMA
    | {
        "example": routes.DEFAULT_TARGET,
        "description": "The target platform. Defaults to the platform in the User-Agent header.",
    },
    "format": TEXT_SCHEMA
    | {
        "enum": ["HART-1", "HART-2"],
        "description": "Send HART-2 if the client also supports Stead's package format.",
    },
    "checksum": TEXT_SCHEMA
    | {"pattern": "^[0-9a-f]{64}$", "description": "The BLAKE2b-256 checksum of the whole file."},
    "redirect": FLAG_SCHEMA | {"description": "Allow a redirect to the depot's object store."},
    "running": FLAG_SCHEMA | {"description": "Delete the release even if hosts are running it."},
    "count": {
        "type": "integer",
        "minimum": 1,
        "maximum": PIPELINE_RELEASES_MAX,
        "description": "The maximum number of releases to return.",
    },
    "ident": TEXT_SCHEMA
    | {"example": "acme/web/1.2.0", "description": "The ident of a package, version or release."},
    "wait": {
        "type": "number",
        "minimum": 0,
        "description": "How many seconds to wait for a release other than `known` (long polling).",
    },
}
BINARY_BODY: Final = {routes.OCTET_STREAM: {"schema": {"type": "string", "format": "binary"}}}
REQUEST_BODIES: Final[dict[Route, dict[str, Any]]] = {
    routes.ORIGIN_CREATE: {
        "application/json": {
            "schema": {
                "type": "object",
                "required": ["name"],
                "properties": {"name": PATH_PARAMETER_SCHEMAS["origin"]},
            }
        }
    },
    routes.KEY_UPLOAD: {"text/plain": {"schema": TEXT_SCHEMA}},
    routes.SECRET_KEY_UPLOAD: {"text/plain": {"schema": TEXT_SCHEMA}},
    routes.UPLOAD: BINARY_BODY,
    routes.EVIDENCE_UPLOAD: BINARY_BODY,
}


def build_document(prefix: str, summaries: Mapping[Route, str]) -> dict[str, object]:
    """Build the OpenAPI document. `summaries` maps each route to a one-sentence summary."""
    names = {
        route: name.lower() for name, route in vars(routes).items() if isinstance(route, Route)
    }
    paths: dict[str, dict[str, object]] = {}
    for route in routes.ROUTES:
        paths.setdefault(route.pattern, {})[route.method.lower()] = _build_operation(
            route, names[route], summaries.get(route, "")
        )
    return {
        "openapi": "3.1.0",
        "info": {
            "title": "Stead depot",
            "version": VERSION,
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": prefix}],
        "paths": paths,
        "components": {
            "securitySchemes": {"token": {"type": "http", "scheme": "bearer"}},
            "schemas": {
                "Problem": {
                    "type": "object",
                    "description": (
                        "An RFC 9457 error, sent to clients that accept it. "
                        "Other clients get plain text or an empty body."
                    ),
                    "required": ["title", "status", "detail"],
                    "properties": {
                        "title": TEXT_SCHEMA,
                        "status": {"type": "integer"},
                        "detail": TEXT_SCHEMA,
                        "error_code": TEXT_SCHEMA,
                        "next": TEXT_SCHEMA,
                    },
                }
            },
        },
        "security": [{}, {"token": []}],
    }


def _build_operation(route: Route, name: str, summary: str) -> dict[str, object]:
    path_parameters = [
        {
            "name": part,
            "in": "path",
            "required": True,
            "schema": PATH_PARAMETER_SCHEMAS.get(part, TEXT_SCHEMA | {"minLength": 1}),
        }
        for part in re.findall(r"{(\w+)}", route.pattern)
    ]
    query_parameters = [
        {"name": query, "in": "query", "schema": QUERY_PARAMETER_SCHEMAS.get(query, TEXT_SCHEMA)}
        for query in route.query
    ]
    default_body: dict[str, Any] = {}
    if route.method not in ("GET", "DELETE"):
        default_body = {"application/json": {"schema": {"type": "object"}}}
    body = REQUEST_BODIES.get(route, default_body)
    problem = {
        "description": "Error",
        "content": {routes.PROBLEM_JSON: {"schema": {"$ref": "#/components/schemas/Problem"}}},
    }
    operation: dict[str, object] = {
        "operationId": name,
        "summary": summary or name.replace("_", " ").capitalize(),
        "parameters": [*path_parameters, *query_parameters],
    }
    if body:
        operation["requestBody"] = {"content": body}
    operation["responses"] = {"2XX": {"description": "Done"}, "4XX": problem, "503": problem}
    return operation
