"""The choices of `stead restore`: its moment, its sources and its releases."""
