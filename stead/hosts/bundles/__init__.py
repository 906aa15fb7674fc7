"""Obtain the host bundle, which contains Stead, and send it to hosts."""
