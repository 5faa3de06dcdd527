"""The commands behind scripts/manual. Run them in the repository's root."""

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

from .build import BuildError, build
from .check import BuiltSite, unlisted_pages


def check(repository: Path) -> None:
    with TemporaryDirectory() as folder:
        # A warning usually means lost text, such as a `<NAME>` that was read as an HTML tag.
        warnings = build(repository, Path(folder))
        site = BuiltSite(Path(folder))
        problems = [*warnings, *site.problems(), *unlisted_pages(repository / "docs")]
    if problems:
        sys.exit("\n".join(problems))
    print(f"every link, image and anchor in {len(site.pages)} pages resolves")


def main() -> None:
    match sys.argv[1:]:
        case ["build", folder]:
            for warning in build(Path.cwd(), Path(folder)):
                print(warning, file=sys.stderr)
            print(Path(folder, "index.html"))
        case ["check"]:
            check(Path.cwd())
        case _:
            sys.exit("usage: python3 -m manual build FOLDER | check")


if __name__ == "__main__":
    try:
        main()
    except (BuildError, OSError, subprocess.SubprocessError) as error:
        sys.exit(f"scripts/manual: {error}")
