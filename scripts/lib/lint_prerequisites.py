"""Finds programs that a script runs, but that its `lacks` does not ask for.

A script's code is the script, the files that it sources, the scripts without a `lacks` that it calls,
its Python modules, and the Rust files whose ignored tests name it. A program counts if any script asks
for it as PROGRAM:PACKAGE, or if PACKAGES has it. This matches text, so it cannot see what a program
runs in turn, nor which form of `lacks` belongs to which command.
"""

import re
import sys
from collections.abc import Callable, Iterable
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SCRIPTS, LIB = ROOT / "scripts", ROOT / "scripts/lib"
# Programs that a minimal Debian lacks, beyond those that some script asks for.
PACKAGES = {
    "bc": "bc",
    "go": "go",
    "gofmt": "gofmt",
    "make": "make",
    "nginx": "nginx",
    "node": "nodejs",
    "npm": "npm",
    "pkill": "procps",
    "rsync": "rsync",
    "ss": "iproute2",
    "ssh": "openssh-client",
    "strings": "binutils",
    "umount": "mount",
    "unzip": "unzip",
    "wget": "wget",
    "xz": "xz-utils",
}
# Every Debian has these packages.
ESSENTIAL = {"bsdutils", "util-linux"}
# For each script, the packages that its `lacks` need not name.
EXCEPTIONS = {
    # They run inside the machines, whose image has them.
    "black-start": {"curl", "openssl"},
    "deployment": {"curl", "default-jre-headless", "nodejs", "openssh-client"},
    # It imports the year's mail relay, but starts none.
    "histories": {"openssl"},
    # These only download the prerequisite, whose absence `lacks` reports.
    "lint-python": {"python3"},
    "webauthn-vectors": {"curl"},
    # Its `lacks` only reports whether the previous release is built.
    "upgrade": {"git", "procps"},
}

PAIR = re.compile(r"(?<=[ \"])(/[\w./-]+|[a-z][\w.-]*):([a-z][\w.+-]*)")
SHELL_START = r"(?:^|[;|&({]|\b(?:if|then|do|else|until|while|exec|nohup|daemon|(?:timeout|eventually) \d+))"


@cache
def code(path: Path) -> str:
    """Returns a file without its comment lines, and with continued lines joined."""
    return re.sub(r"(?m)^\s*(#(?!\[)|//).*$", "", path.read_text()).replace("\\\n", " ")


def closure(first: Iterable[Path], neighbours: Callable[[Path], Iterable[Path]]) -> set[Path]:
    found, waiting = set(), list(first)
    while waiting:
        if (path := waiting.pop()) not in found and path.is_file():
            found.add(path)
            waiting.extend(neighbours(path))
    return found


def has_lacks(path: Path) -> bool:
    return bool(re.search(rf"(?m)^# +scripts/{re.escape(path.name)} lacks\b", path.read_text()))


def sourced(path: Path) -> list[Path]:
    return [ROOT / name for name in re.findall(r"(?m)^\s*\. (scripts/\S+)", code(path))]


def called(path: Path) -> list[Path]:
    """Returns the files whose programs this one must ask for too."""
    text = code(path)
    if path.suffix != ".py":
        named = [ROOT / name for name in re.findall(r"\b(?:scripts|tests)/[\w./-]+", text)]
        runnable = (one for one in named if one.is_file() and one.suffix in ("", ".py"))
        modules = (LIB / name / "__main__.py" for name in re.findall(r" -m (\w+)", text))
        return [*(one for one in runnable if not has_lacks(one)), *modules]
    files = []
    for dot, module, names in re.findall(r"(?m)^from (\.?)([\w.]*) import (.*)", text):
        base = (path.parent if dot else LIB) / module.replace(".", "/")
        files += [base.with_suffix(".py"), *(base / f"{name}.py" for name in re.findall(r"\w+", names))]
    return files


def delegated(path: Path) -> list[Path]:
    """Returns the files whose lists are part of this one's."""
    return sourced(path) + [SCRIPTS / name for name in re.findall(r"([\w-]+) lacks\b", code(path))]


def pairs(path: Path) -> dict[str, str]:
    lists = re.findall(r"lacks_(?:programs|conda)\b[^|;)\n]*", code(path))
    if path.name == "runbooks":
        lists += re.findall(r'print\("\w+:\w+"\)', code(LIB / "runbooks/__main__.py"))
    return {Path(program).name: package for text in lists for program, package in PAIR.findall(text)}


def requested(path: Path, packages: dict[str, str]) -> set[str]:
    tested = re.findall(r"\b(?:command -v|is_there|has|require) ([\w.-]+)", code(path))
    # A test of the version shows that the program is there.
    tested += re.findall(r"\b(python3|node) -[ce] '.*(?:version_info|versions\.node)", code(path))
    return set(pairs(path).values()) | {packages[name] for name in tested if name in packages}


def runs(path: Path, program: str) -> bool:
    name = re.escape(program)
    if path.suffix == ".rs":
        pattern = rf'(?:Command::new|command|run)\(\s*"{name}"'
    elif path.suffix == ".py":
        pattern = rf'\b(?:run|spawn|shell|output|Popen)\(\s*\[?f?"{name}[ "]|[=(]\s+f?"{name} [a-z]+ -'
    elif program == "kill":
        # The shell has its own.
        return False
    else:
        # A configuration file names a program in quotes.
        pattern = rf'(?m){SHELL_START}\s*(?:! )?(?:\w+=[^\s(]* )*{name} (?![=+<%]|- |on )|\w = "{name}"'
    return bool(re.search(pattern, code(path)))


def main() -> int:
    scripts = sorted(path for path in SCRIPTS.iterdir() if path.is_file() and has_lacks(path))
    packages = dict(PACKAGES)
    for path in closure(scripts, sourced):
        packages |= pairs(path)
    tests = [path for folder in ("crates", "tests/tests") for path in (ROOT / folder).rglob("*.rs")]
    ignored = {path: re.findall(r'#\[ignore = ".*: scripts/([\w-]+)', path.read_text()) for path in tests}
    problems = []
    for script in scripts:
        known = ESSENTIAL | EXCEPTIONS.get(script.name, set())
        known = known.union(*(requested(path, packages) for path in closure([script], delegated)))
        files = closure([script], called) | {path for path in tests if script.name in ignored[path]}
        # Its helpers are shared, and each script calls only some of them.
        for path in sorted(files - {LIB / "prerequisites", Path(__file__).resolve()}):
            problems += [
                f"scripts/{script.name} lacks does not ask for {package}: {path.relative_to(ROOT)} runs {name}"
                for name, package in packages.items()
                if package not in known and runs(path, name)
            ]
    print("\n".join(problems) or f"{len(scripts)} scripts ask for all they run, of {len(packages)} programs")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
