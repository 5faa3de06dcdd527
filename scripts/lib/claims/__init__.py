"""A soak that compares the claims of `status`, the alerts and `history` with what clients experience."""
