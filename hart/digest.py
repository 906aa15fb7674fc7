"""BLAKE2b, the digest of packages and of their files.

It is the class of `hashlib`, from the module that implements it: `hashlib` also loads OpenSSL, which takes as long as the installation of a
small package.
"""

from _blake2 import blake2b

__all__ = ["blake2b"]
