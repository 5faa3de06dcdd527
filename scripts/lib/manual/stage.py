"""Copies the manual into a source folder for mdBook, with links that work without the repository.

Pages link to configuration files, scripts and code, and the site has no public repository to point at.
So each linked file or folder becomes a page under `files/`. A plain copy would not do, because browsers
download most file types instead of showing them.
"""

import os
import subprocess
from functools import partial
from pathlib import Path
from urllib.parse import quote, unquote, urlsplit

from .markdown import code_block, link_targets, replace_targets

IMAGES = {".svg", ".png", ".jpg"}
BUILD_PRODUCTS = {"node_modules", "target", "__pycache__"}
# The files of a larger folder are only named, so that a link to `crates` does not copy all the code.
MAX_FOLDER_FILES = 60
# mdBook hides some lines of a `rust` block, but none under the alias `rs`.
HIGHLIGHTED = {"go", "java", "js", "json", "py", "rs", "sh", "toml", "ts", "xml", "yaml", "yml"}


def files_below(folder: Path) -> list[Path]:
    """Lists a folder's files, without hidden ones and those that a build leaves behind."""
    files = []
    for path in sorted(folder.iterdir()):
        if not (path.name.startswith(".") or path.name in BUILD_PRODUCTS or path.is_symlink()):
            files += files_below(path) if path.is_dir() else [path]
    return files


def listed_pages(docs: Path) -> list[Path]:
    return [docs / target for target in link_targets((docs / "SUMMARY.md").read_text("utf-8"))]


class BookSource:
    """The pages in SUMMARY.md, and everything that can be reached from them."""

    def __init__(self, repository: Path, folder: Path) -> None:
        self.repository = repository.resolve()
        self.docs = self.repository / "docs"
        self.folder = folder
        self.reached: set[Path] = set()

    def write(self) -> None:
        summary = self.render(self.docs / "SUMMARY.md")
        chapters = set(self.reached)
        written: set[Path] = set()
        while pending := self.reached - written:
            for path in pending:
                content = path.read_bytes() if path.suffix in IMAGES else self.render(path).encode()
                self.save(self.location(path), content)
            written |= pending

        # mdBook renders only the pages that its summary lists.
        index = "# Linked files\n\nThese are copies of the repository's files that the manual links to.\n\n"
        summary += "\n# Appendix\n\n- [Linked files](files/index.md)\n"
        for path in sorted(written - chapters):
            if path.suffix not in IMAGES:
                name, location = path.relative_to(self.repository), self.location(path)
                summary += f"  - [`{name}`](<{location}>)\n"
                index += f"- [`{name}`](<../{location}>)\n"
        self.save(Path("files/index.md"), index.encode())
        self.save(Path("SUMMARY.md"), summary.encode())

    def save(self, location: Path, content: bytes) -> None:
        (self.folder / location).parent.mkdir(parents=True, exist_ok=True)
        (self.folder / location).write_bytes(content)

    def location(self, path: Path) -> Path:
        """Returns the place of a repository's file in the book. book.toml keeps `source` out of search."""
        if path.name == "README.md":
            path = path.with_name("index.md")
        # Web servers often refuse names that begin with a dot.
        name = Path(*(part.lstrip(".") for part in path.relative_to(self.repository).parts))
        if path.suffix != ".md" and path.suffix not in IMAGES:
            return Path(f"files/source/{name}.md")
        return path.relative_to(self.docs) if path.is_relative_to(self.docs) else "files/pages" / name

    def render(self, path: Path) -> str:
        title = f"# `{path.relative_to(self.repository)}`\n\n"
        if path.is_dir():
            return title + self.folder_listing(path)
        try:
            text = path.read_text("utf-8")
        except UnicodeDecodeError:
            return title + "This file is not text. It is in the repository.\n"
        if path.suffix == ".md":
            return replace_targets(text, partial(self.rewrite_target, path))
        return title + code_block(text, path.suffix[1:] if path.suffix[1:] in HIGHLIGHTED else "text")

    def folder_listing(self, folder: Path) -> str:
        files = files_below(folder)
        if (self.repository / ".git").exists():
            # Trying an example can leave keys in its folder, and those must not reach the site.
            tracked = subprocess.check_output(["git", "ls-files", "-z"], cwd=folder, text=True).split("\0")
            files = [file for file in files if str(file.relative_to(folder)) in tracked]
        if len(files) > MAX_FOLDER_FILES:
            return code_block("\n".join(str(file.relative_to(folder)) for file in files), "text")
        return "".join(f"- [`{file.relative_to(folder)}`]({self.link(folder, file)})\n" for file in files)

    def rewrite_target(self, page: Path, target: str) -> str:
        url = urlsplit(target)
        if url.scheme or not url.path:
            return target
        path = (page.parent / unquote(url.path)).resolve()
        if not path.is_relative_to(self.repository) or not path.exists():
            # The link check reports it.
            return target
        if (path / "README.md").exists():
            path /= "README.md"
        if path == self.docs / "SUMMARY.md":
            # The summary is the sidebar, and has no page of its own.
            path = self.docs / "README.md"
        return self.link(page, path) + (f"#{url.fragment}" if url.fragment else "")

    def link(self, page: Path, target: Path) -> str:
        """Adds the target to the book, and returns its address as seen from the page."""
        self.reached.add(target)
        return quote(os.path.relpath(self.location(target), self.location(page).parent))
