"""The backup job and the archiver of a project that Stead 0.5.0 has deployed.

They run the host's installed Stead, which another project may upgrade. They continue until the
project's own `stead up` has converted it, and has tested a new backup.
"""
