"""The commands that install, run, configure and upgrade a host's supervisor."""
