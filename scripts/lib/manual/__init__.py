"""Builds and checks the manual's site. See scripts/manual."""
