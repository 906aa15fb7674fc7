"""List and silence the failures that the hosts report (`stead incident`)."""
