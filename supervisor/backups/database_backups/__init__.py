"""Dump database servers and build new servers from the dumps, with one module per database."""
