"""Describe the inputs of a build, for the build cache, `--changed-since` and the provenance."""
