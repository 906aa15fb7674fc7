"""Tests for the builder. Each directory is a package so that it cannot shadow a real module."""
