"""Keep the declaration of a whole fleet in the ring, and make each host converge to it."""
