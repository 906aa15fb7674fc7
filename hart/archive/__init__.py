"""Write package archives reproducibly, and read them within resource limits."""
