"""Test the option for a setting that names a directory."""

import pytest

import stead


@pytest.mark.parametrize("text", ["", "."])
def test_only_a_nonempty_directory_is_resolved(text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    context = stead.load("svc load").make_context("load", ["t/web", f"--config-from={text}"])
    assert context.params["config_from"] == (text and str(tmp_path))
