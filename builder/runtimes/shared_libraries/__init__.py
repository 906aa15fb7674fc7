"""Find, bundle and check the shared libraries and interpreters that a package needs."""
