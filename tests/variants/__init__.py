"""Tests for input files with unusual encodings, line endings and punctuation."""
