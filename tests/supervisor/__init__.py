"""Supervisor tests. Every directory is a package so that it cannot shadow a source package."""
