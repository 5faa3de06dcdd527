"""Keeps the runbooks true, by running their commands. See scripts/runbooks."""
