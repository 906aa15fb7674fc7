"""Report what an isolated service lacks, and the writes that its view has refused."""
