"""Parse the YAML of a Compose file or a pnpm workspace, keeping scalars as strings."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import yaml


class Override(list[Any]):
    """A list that replaces the one in an earlier file, instead of extending it."""


class _Loader(yaml.SafeLoader):
    """A loader that supports merge keys, null and Compose's tags. Other scalars are strings."""

    yaml_implicit_resolvers = {  # noqa: RUF012  overrides PyYAML's table of implicit types
        first: [(tag, form) for tag, form in resolvers if tag.endswith((":merge", ":null"))]
        for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_untagged(self, node: Any) -> Any:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node)
        return (
            Override(self.construct_sequence(node))
            if isinstance(node, yaml.SequenceNode)
            else node.value
        )


_Loader.add_constructor(
    "!reset", lambda _, node: Override() if isinstance(node, yaml.SequenceNode) else None
)
for _tag in ("!override", *(f"tag:yaml.org,2002:{name}" for name in ("bool", "int", "timestamp"))):
    _Loader.add_constructor(_tag, _Loader.construct_untagged)


@lru_cache(maxsize=8)
def load_documents(text: str) -> list[Any]:
    """Return the documents of a YAML file, which must not be modified, or raise YAMLError."""
    return list(yaml.load_all(text, _Loader))
