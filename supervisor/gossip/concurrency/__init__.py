"""Keep concurrent writes to a document from being lost. See docs/internals/ring-integrity.md."""
