"""Compares output by its shape: the words count, but not ids, times, numbers or spacing."""

import re

OMISSION = "…"
# Applied in this order. None removes a line break, so that line numbers stay.
MASKS = [
    # Whether the pause of codes has ended depends only on the time.
    (r" Authenticator codes are refused for another \d+ s\.", ""),
    # A report adds this only if the wait happened to be longer than the outage.
    (r" \(a test client waited up to [^)\n]+\)", ""),
    (r"\b\d+ [A-Z][a-z]+ \d{4}\b", "#"),  # A date in words
    (r"\b[0-9a-f]{4}…[0-9a-f]{2}\b", "#"),  # A shortened digest
    (r"\b[0-9A-Z]{5}-[0-9A-Z]{5}\b", "#"),  # A spoken code
    (r"\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[0-9a-f]{8,}\b", "#"),
    (r"((?<= )-)?\d+([.,]\d+)*", "#"),
    (r"#-#-# #:#", "#:#"),  # Today's times have no date.
    (r"#( ?(µs|ms|s|min|h|bytes|B|KiB|MiB|GiB)\b( #)?)+", "#"),
    (r"# entries\b", "# entry"),
    (r"(# [a-z]+)s\b", r"\1"),
]


def mask(text: str) -> str:
    for pattern, replacement in MASKS:
        text = re.sub(pattern, replacement, text)
    return text


def excerpt(shown: str, real: str) -> str | None:
    """Shortens the real output as the page does. Returns None if their shapes differ."""
    parts = [mask(part).split() for part in re.split(f"(?m)^{OMISSION}\n", shown)]
    # Output wraps elsewhere when a number is longer, so a line break counts as a space.
    patterns = [r"( *" + r"\s+".join(map(re.escape, words)) + r" *\n)" if words else "()" for words in parts]
    masked = mask(real)
    found = re.fullmatch(r"\n*" + r"(?:.*\n)*?".join(patterns) + r"\n*", masked)
    if not found:
        return None
    lines = real.splitlines(keepends=True)
    spans = (found.span(group + 1) for group in range(len(parts)))
    kept = (lines[masked.count("\n", 0, start) : masked.count("\n", 0, end)] for start, end in spans)
    return f"{OMISSION}\n".join(map("".join, kept))
