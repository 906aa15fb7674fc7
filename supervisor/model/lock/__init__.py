"""What operators sign in a locked ring. Both clients and hosts use these definitions."""
