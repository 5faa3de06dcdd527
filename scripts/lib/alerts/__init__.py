"""Causes the condition of every alert on real processes, under a real Prometheus."""
