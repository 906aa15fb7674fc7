"""Parse the YAML of a Compose file or a pnpm workspace, keeping scalars as strings."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

import yaml


class _Loader(yaml.SafeLoader):
    """A loader that supports merge keys and null, and skips Compose's tags. Scalars are strings."""

    yaml_implicit_resolvers = {  # noqa: RUF012  overrides PyYAML's table of implicit types
        first: [(tag, form) for tag, form in resolvers if tag.endswith((":merge", ":null"))]
        for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
    }

    def construct_untagged(self, node: Any) -> Any:
        if isinstance(node, yaml.MappingNode):
            return self.construct_mapping(node)
        if isinstance(node, yaml.SequenceNode):
            return self.construct_sequence(node)
        return node.value


_SCALAR_TAGS = [f"tag:yaml.org,2002:{name}" for name in ("bool", "int", "timestamp")]
for _tag in ("!override", "!reset", *_SCALAR_TAGS):
    _Loader.add_constructor(_tag, _Loader.construct_untagged)


@lru_cache(maxsize=8)
def load_documents(text: str) -> list[Any]:
    """Return the documents of a YAML file, which must not be modified, or raise YAMLError."""
    return list(yaml.load_all(text, _Loader))
