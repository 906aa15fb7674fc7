"""The `stead database` commands, as far as projects and fleets share them."""
