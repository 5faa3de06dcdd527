"""Runs mdBook on a staged copy of the manual."""

import os
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from .stage import BookSource


class BuildError(Exception):
    pass


def is_replaceable(site: Path) -> bool:
    """Whether the folder is absent, empty or an earlier build. mdBook deletes whatever is in it."""
    if not site.is_dir():
        return not site.exists()
    is_earlier_build = (site / "files/index.html").exists() and any(site.glob("searchindex*.js"))
    return is_earlier_build or not any(site.iterdir())


def build(repository: Path, site: Path) -> list[str]:
    """Writes the site, and returns mdBook's warnings."""
    if not is_replaceable(site):
        raise BuildError(f"{site} is neither empty nor an earlier build; name another folder")
    with TemporaryDirectory() as scratch:
        book = Path(scratch)
        BookSource(repository, book / "src").write()
        shutil.copyfile(repository / "docs/book.toml", book / "book.toml")
        shutil.copyfile(Path(__file__).with_name("manual.css"), book / "manual.css")
        # A theme's own fonts.css stops mdBook from adding its fonts.
        (book / "theme/fonts").mkdir(parents=True)
        (book / "theme/fonts/fonts.css").write_text("/* The site uses the system's fonts. */\n")
        result = subprocess.run(
            ["mdbook", "build", "--dest-dir", site, book],
            env=os.environ | {"MDBOOK_LOG": "warn"},
            capture_output=True,
            text=True,
            timeout=300,
        )
    if result.returncode != 0:
        raise BuildError(f"mdBook failed:\n{result.stderr}")
    (site / ".nojekyll").unlink(missing_ok=True)
    return result.stderr.splitlines()
