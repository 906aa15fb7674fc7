"""Packages that contain an OCI image, and how a host runs them."""
