"""Tests for `hart`, the package library.

Every test directory is a Python package so that it cannot shadow a source package.
"""
