"""Follows docs/operate/kubernetes.md on a real Kubernetes. scripts/kubernetes starts it."""
