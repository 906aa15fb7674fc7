"""Tests for downloading the pinned version of patchelf."""

import os

import pytest

from builder.runtimes.packaged_python.patchelf import PATCHELF, fetch_patchelf
from builder.source.scheme import FetchContext


@pytest.mark.network
def test_a_machine_without_python_gets_the_pinned_patchelf(tmp_path):
    environ = {**os.environ, "PATH": str(tmp_path)}
    context = FetchContext(plan_dir=tmp_path, cache=tmp_path / "cache", environ=environ)
    assert fetch_patchelf(context, print).pin in PATCHELF.pins
