"""What a host can enforce and provide, compared with what is requested of it."""
