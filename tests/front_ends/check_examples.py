"""Checks the examples' plumbing, and runs their programs and the guide's grpcurl login at `tidemark dev`.

usage: check_examples.py BUILT_EXAMPLES_FOLDER LANGUAGE...
"""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from channel_options import check_options
from dev_service import WAIT_SECONDS, DevService, running_dev

DOCS = Path(__file__).resolve().parents[2] / "docs"
PLUMBING_LINES_MAX = 50
# So that the limit is not met by joining lines.
COLUMNS_MAX = 120
PLUMBING = {
    "go": "channel.go",
    "java": "src/main/java/example/Channels.java",
    "python": "channel.py",
    "typescript": "src/channel.ts",
}
COMMENTS_AND_IMPORTS = (
    r'(?ms)""".*?"""|^\s*/\*.*?\*/|^import \(.*?^\)|^[ \t]*(#|//|import |from |package )[^\n]*'
)
# The commands of docs/examples/README.md.
PROGRAMS = {
    "go": ["go", "run", "."],
    "java": ["mvn", "--quiet", "compile", "exec:java"],
    "python": ["python3", "main.py"],
    "typescript": ["npm", "start"],
}


def plumbing(language: str) -> str:
    return re.sub(COMMENTS_AND_IMPORTS, "", (DOCS / "examples" / language / PLUMBING[language]).read_text())


def check_plumbing() -> None:
    counts = []
    for language, name in PLUMBING.items():
        lines = [line for line in plumbing(language).splitlines() if line.strip()]
        assert 0 < len(lines) <= PLUMBING_LINES_MAX, f"{name} has {len(lines)} lines of plumbing"
        assert all(len(line) <= COLUMNS_MAX for line in lines), f"{name} has a line of over {COLUMNS_MAX}"
        counts.append(f"{language} {len(lines)}")
    print(f"ok: lines of plumbing: {', '.join(counts)}")


def run(dev: DevService, command: list[str], folder: Path) -> str:
    environment = {**os.environ, "CONTROLS": dev.description["controls"]}
    return subprocess.check_output(command, cwd=folder, env=environment, text=True, timeout=WAIT_SECONDS)


def check_program(dev: DevService, folder: Path) -> None:
    user_id = dev.description["people"][0]["user_id"]
    output = run(dev, PROGRAMS[folder.name], folder)
    assert f"/users/{user_id}\nthe token belongs to {user_id}\nlogged out\n" in output, output
    print(f"ok: the {folder.name} example logs in, checks the token and logs out")


def check_grpcurl_guide(dev: DevService) -> None:
    if not all(map(shutil.which, ("curl", "grpcurl", "jq"))):
        print("skipped: the guide's login needs curl, grpcurl and jq (see TIDEMARK_INSTALL)")
        return
    guide = (DOCS / "login/front-end.md").read_text("utf-8")
    script = guide.split("### Try it with grpcurl")[1].split("```bash\n")[1].split("```")[0]
    with tempfile.TemporaryDirectory() as folder:
        output = run(dev, ["bash", "-e", "-o", "pipefail", "-c", script], Path(folder))
    assert json.loads(output)["accessToken"], output
    print("ok: the guide's grpcurl login works")


def main() -> None:
    check_plumbing()
    guide = (DOCS / "login/front-end.md").read_text("utf-8")
    check_options(guide, {language: plumbing(language) for language in PLUMBING})
    with running_dev(Path(sys.argv[1]) / "dev.log") as dev:
        for language in sys.argv[2:]:
            check_program(dev, Path(sys.argv[1]) / language)
        check_grpcurl_guide(dev)


if __name__ == "__main__":
    main()
