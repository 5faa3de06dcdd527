"""A year in the life of a cluster, on a simulated clock. See README.md."""
