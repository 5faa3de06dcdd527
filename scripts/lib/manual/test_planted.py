"""Plants faults in a small manual, to show that the checks can fail."""

import subprocess
import unittest
from pathlib import Path
from tempfile import TemporaryDirectory

from .build import BuildError, build
from .check import BuiltSite, unlisted_pages


class PlantedFaults(unittest.TestCase):
    def setUp(self) -> None:
        self.repository = Path(self.enterContext(TemporaryDirectory()))
        self.docs, self.site = self.repository / "docs", self.repository / "site"
        deploy = self.repository / "deploy"
        self.docs.mkdir()
        (deploy / "hooks").mkdir(parents=True)
        (deploy / "README.md").write_text("# Deploy\n")
        (deploy / "hooks/run").write_text("```\n[not a link](absent.md) {{#include absent}}\n")
        (deploy / "hooks/run").chmod(0o755)
        (self.docs / "book.toml").write_bytes(Path("docs/book.toml").read_bytes())
        (self.docs / "SUMMARY.md").write_text("- [Start](README.md)\n")

    def problems(self, text: str = "") -> list[str]:
        (self.docs / "README.md").write_text(f"# Start\n\n[hooks](../deploy/hooks)\n\n{text}\n")
        warnings = build(self.repository, self.site)
        return [*warnings, *BuiltSite(self.site).problems(), *unlisted_pages(self.docs)]

    def test_links_to_readmes_folders_and_scripts_resolve(self) -> None:
        text = "[a](README.md#start) [`b`](../deploy#deploy) [c][run]\n\n[run]: ../deploy/hooks/run"
        self.assertEqual(self.problems(text), [])

    def test_code_is_not_rewritten(self) -> None:
        self.assertEqual(self.problems("`[a](../deploy)`\n\n```\n[a](../deploy)\n```"), [])
        self.assertEqual((self.site / "index.html").read_text("utf-8").count("[a](../deploy)"), 2)

    def test_each_broken_reference_is_reported(self) -> None:
        planted = {
            "[a](absent.md)": "no such file: absent.html",
            "[a](../deploy/absent)": "no such file: ../deploy/absent",
            "![a](absent.svg)": "no such file: absent.svg",
            "[a](#absent)": "no such anchor: #absent",
            "[a](../deploy/README.md#absent)": "no such anchor: files/pages/deploy/index.html#absent",
            "![a](https://a.example/b.png)": "loads from the network: https://a.example/b.png",
        }
        expected = [f"index.html: {problem}" for problem in planted.values()]
        self.assertCountEqual(self.problems(" ".join(planted)), expected)

    def test_a_page_outside_the_summary_is_reported(self) -> None:
        (self.docs / "orphan.md").write_text("# Orphan\n")
        self.assertEqual(self.problems(), ["SUMMARY.md does not list orphan.md"])

    def test_a_placeholder_that_reads_as_html_is_reported(self) -> None:
        self.assertIn("<name>", "".join(self.problems("Type <name> here.")))

    def test_an_untracked_file_in_a_linked_folder_is_not_copied(self) -> None:
        subprocess.run(["git", "init", "--quiet"], cwd=self.repository, check=True)
        subprocess.run(["git", "add", "deploy"], cwd=self.repository, check=True)
        (self.repository / "deploy/hooks/portal.key").touch()
        self.assertEqual(self.problems(), [])
        copies = (self.site / "files/source/deploy/hooks").iterdir()
        self.assertEqual([copy.name for copy in copies], ["run.html"])

    def test_an_earlier_build_is_replaced(self) -> None:
        self.problems("[a](../deploy)")
        self.assertEqual(self.problems(), [])
        self.assertFalse((self.site / "files/pages").exists())

    def test_another_folder_is_refused_and_kept(self) -> None:
        self.site.mkdir()
        (self.site / "notes").touch()
        self.assertRaises(BuildError, self.problems)
        self.assertEqual(list(self.site.iterdir()), [self.site / "notes"])
