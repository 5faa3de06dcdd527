"""The plan, the clients and the verdict of scripts/black-start, which runs the machines."""
