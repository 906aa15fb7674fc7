"""Stead's tests. Every directory is a package, so that none shadows a source package."""
