"""Obtain the host bundle, and the programs that only some projects need."""
