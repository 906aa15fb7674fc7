"""Turn an OCI image into the contents of a package."""
