"""Records histories at real processes, for Porcupine to check. See docs/develop/testing.md."""
