"""The root process that runs a hook and then the image that the hook asks for."""
