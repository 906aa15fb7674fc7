"""The decisions of `stead apply` on AWS."""
