"""The code of examples/self-test, which docs/guides/self-test.md describes.

It runs the `stead` on PATH and imports only the standard library, so that any Python 3.9 can run
it, including the one that comes with macOS.
"""
