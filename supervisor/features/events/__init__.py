"""The ring's history of starts, crashes, changes and commands (`stead events`)."""
