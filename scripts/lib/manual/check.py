"""Checks a built site as a browser would read it from disk, without a network."""

from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit

from .stage import files_below, listed_pages

FONTS = {".woff", ".woff2", ".ttf", ".otf", ".eot"}


class HtmlPage(HTMLParser):
    """One page's anchors, and each address with the tag that holds it."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.anchors: set[str] = set()
        self.references: set[tuple[str, str]] = set()
        self.feed(path.read_text("utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        for name, value in attrs:
            if value and (name == "id" or (tag, name) == ("a", "name")):
                self.anchors.add(value)
            elif value and name in ("href", "src"):
                self.references.add((tag, value))


class BuiltSite:
    def __init__(self, folder: Path) -> None:
        self.folder = folder.resolve()
        self.files = {path for path in self.folder.rglob("*") if path.is_file()}
        self.pages = {path: HtmlPage(path) for path in sorted(self.files) if path.suffix == ".html"}

    def problems(self) -> Iterator[str]:
        for path, page in self.pages.items():
            for tag, address in sorted(page.references):
                if problem := self.check_reference(path, tag, address):
                    yield f"{path.relative_to(self.folder)}: {problem}: {address}"
        for path in sorted(self.files):
            if path.suffix in FONTS or path.stat().st_mode & 0o111:
                yield f"{path.relative_to(self.folder)}: the package allows no font or executable here"
        if not any(self.folder.glob("searchindex*.js")):
            yield "the site has no search index"

    def check_reference(self, page: Path, tag: str, address: str) -> str | None:
        url = urlsplit(address)
        if url.scheme or url.netloc:
            return None if tag == "a" else "loads from the network"
        target = (page.parent / unquote(url.path)).resolve() if url.path else page
        if target not in self.files:
            return "no such file"
        if url.fragment and target in self.pages and unquote(url.fragment) not in self.pages[target].anchors:
            return "no such anchor"
        return None


def unlisted_pages(docs: Path) -> Iterator[str]:
    listed = {docs / "SUMMARY.md", *listed_pages(docs)}
    for path in files_below(docs):
        if path.suffix == ".md" and path not in listed:
            yield f"SUMMARY.md does not list {path.relative_to(docs)}"
