"""Migrate the state that Habitat's supervisor left on a host to Stead."""
