"""Keep the data of a fleet's services: back it up, restore it and move it."""
