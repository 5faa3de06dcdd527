"""Tests the shipped proxy files with names that are missing, change or vanish."""
