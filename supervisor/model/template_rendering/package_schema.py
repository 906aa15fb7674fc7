"""Load the schema against which a release's configuration is checked."""

from __future__ import annotations

import json

from hart.config.schema import Schema
from hart.metafiles import Metadata
from hart.runtime.redis_durability import DURABLE_KEY, REDIS


def load_schema(metadata: Metadata) -> Schema | None:
    """Return the schema, if there is one.

    A Redis without the setting `durable` accepts `false`, with which its user chooses to keep it.
    """
    if not metadata.schema:
        return None
    thing = f"config.schema.json of {metadata.ident}"
    schema = Schema.load(metadata.schema, thing=thing)
    keys = schema.keys() if metadata.ident.name == REDIS else set()
    if "save" not in keys or DURABLE_KEY in keys:
        return schema
    document = json.loads(metadata.schema)
    document.setdefault("properties", {})[DURABLE_KEY] = {"type": "boolean", "const": False}
    return Schema.load(json.dumps(document), thing=thing)
