"""The host file, which describes one host in TOML, and the steps that apply it."""
