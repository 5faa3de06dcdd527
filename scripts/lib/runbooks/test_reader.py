"""Shows that a stale page fails. The commands run on the real binary, but need no cluster."""

import os
import tempfile
import unittest
from contextlib import closing, redirect_stdout
from io import StringIO
from pathlib import Path

from .page import Failure
from .reader import Reader
from .shape import excerpt
from .site import Site

DRAFT = """# Steps

1. Create a key.
   ```console
   $ tidemark certificate request operator/alice \\
       --dir keys
   ```
"""


def follow(text: str, writes: bool = False) -> str:
    """Follows a page's steps in an empty folder, and returns the page."""
    with tempfile.TemporaryDirectory() as name, closing(Site(Path(name), Path(name))) as site:
        Path(name, "tidemark").symlink_to(os.environ["TIDEMARK_BIN"])
        reader = Reader(site.write("page.md", text), writes)
        with redirect_stdout(StringIO()):
            reader.follow(site.shell, "Steps")
        reader.finish()
        return reader.page.read_text()


class StalePages(unittest.TestCase):
    def test_a_written_page_passes_until_a_word_flag_or_exit_code_changes(self) -> None:
        page = follow(DRAFT, writes=True)
        self.assertEqual(follow(page), page)
        for old, new in (
            ("alice.csr", "alice.req"),
            ("--dir", "--folder"),
            ("```\n", "[exit code 6]\n   ```\n"),
        ):
            with self.subTest(new), self.assertRaisesRegex(Failure, "the page shows"):
                follow(page.replace(old, new))

    def test_a_block_that_no_scene_runs_fails(self) -> None:
        for block, message in [
            ("console\n$ true", "no scene runs"),
            ("console\ntrue", "does not start with a command"),
            ("sh\ntidemark status", "no scene runs"),
        ]:
            with self.subTest(block), self.assertRaisesRegex(Failure, message):
                follow(f"{DRAFT}## More\n```{block}\n```\n", writes=True)

    def test_only_ids_times_numbers_and_marked_omissions_may_differ(self) -> None:
        line = "west took 1 min 5 s for 1 entry at 23:59, as 0123abcd\n"
        shown = "west took 812 ms for 1,024 entries at 03:12, as ffee0011\n"
        self.assertEqual(excerpt(f"…\n{shown}", f"frozen\n{line}"), f"…\n{line}")
        self.assertIsNone(excerpt(shown, f"frozen\n{line}"))
        self.assertIsNone(excerpt(f"…\n{shown}", f"not {line}"))
        self.assertIsNone(excerpt(shown.replace("west", "east"), line))
        self.assertIsNone(excerpt("b\n…\na\n…\n", "a\nb\n"))

    def test_a_test_clients_wait_may_be_present_or_absent(self) -> None:
        plain = "unavailable for 60 ms, and nobody was logged out.\n"
        waited = plain.replace(",", " (a test client waited up to 68 ms),")
        self.assertEqual(excerpt(plain, waited), waited)
        self.assertEqual(excerpt(waited, plain), plain)
        self.assertIsNone(excerpt(plain, plain.replace(",", " (2 s went unmeasured),")))
