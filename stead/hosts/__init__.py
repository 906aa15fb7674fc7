"""Reach hosts over SSH, install Stead on them and build packages, for projects and fleets."""
