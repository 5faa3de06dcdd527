"""The parts of scripts/bench-identity."""
