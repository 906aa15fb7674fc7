"""The package plan: its data model, its two file formats and its directory."""
