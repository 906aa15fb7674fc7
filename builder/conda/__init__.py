"""Solve, lock, download and link the conda-forge packages that a plan depends on."""
