"""Checks the SBOM and the licence texts of an unpacked package. `scripts/package --test` runs it.

    python3 tests/package/check_sbom.py ROOT
"""

import hashlib
import json
import re
import subprocess
import sys
import tomllib
from pathlib import Path

from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator
from license_expression import get_spdx_licensing  # type: ignore[import-untyped]

root = Path(sys.argv[1])
binary = root / "usr/bin/tidemark"
text = (root / "usr/share/tidemark/sbom.cdx.json").read_text("utf-8")
licences = (root / "usr/share/tidemark/third-party-licences.txt").read_text("utf-8")

error = JsonStrictValidator(SchemaVersion.V1_6).validate_str(text)
assert error is None, f"the SBOM does not match the CycloneDX schema: {str(error)[:2000]}"
sbom = json.loads(text)
program = sbom["metadata"]["component"]
components = {c["bom-ref"]: c for c in [program, *sbom["components"]]}
assert program["hashes"][0]["content"] == hashlib.sha256(binary.read_bytes()).hexdigest(), "wrong binary hash"

strings = subprocess.run(["strings", binary], check=True, capture_output=True, text=True, timeout=300).stdout
named = set(re.findall(r"/registry/src/[^/\s]+/([^/\s]+)/", strings))
assert len(named) > 100, f"the binary names only {len(named)} crates; were its paths remapped?"
assert named <= components.keys(), f"in the binary, but not in the SBOM: {named - components.keys()}"
assert sbom["compositions"][0]["aggregate"] == "complete"

# A test library, a build dependency, a macro, another platform's crate and another workspace member.
names = {c["name"] for c in components.values()}
unlinked = names & {"proptest", "protox", "serde_derive", "windows-sys", "simulation"}
assert not unlinked, f"in the SBOM, but not linked: {unlinked}"
assert "TIDEMARK_PLANTED_FAULT" not in strings, "the binary can plant faults"

graph = {d["ref"]: d["dependsOn"] for d in sbom["dependencies"]}
assert graph.keys() == components.keys(), "the graph and the components differ"
assert {d for ds in graph.values() for d in ds} == components.keys() - {program["bom-ref"]}, "broken graph"

locked = {f"{p['name']}-{p['version']}": p for p in tomllib.loads(Path("Cargo.lock").read_text())["package"]}
spdx = get_spdx_licensing()
for key, component in components.items():
    expression = component["licenses"][0]["expression"]
    # The parser does not know SPDX's "or later" operator.
    assert not spdx.validate(expression.replace("+", "")).errors, f"{key}: invalid expression {expression}"
    if key == "std":
        continue
    published = "checksum" in locked[key]
    assert component["purl"].startswith("pkg:cargo/") == published, f"{key}: wrong purl"
    assert not published or component["hashes"][0]["content"] == locked[key]["checksum"], f"{key}: wrong hash"
    entry = re.search(rf"^{re.escape(component['name'] + ' ' + component['version'])}: .*\n(    .*\n)+", licences, re.M)
    numbers = re.findall(r": text (\d+)$", entry[0], re.M) if entry else []
    assert numbers and all(f"== Text {n} ==" in licences for n in numbers), f"{key} has no licence text"

for holder in ("Dropbox, Inc.", "Microsoft Corporation, Daan Leijen", "The Rust Project Developers"):
    assert holder in licences, f"the notice of {holder} is missing"
for private in (f"{Path.cwd()}/", f"{Path.home()}/.", "/registry/src/", "file://"):
    assert private not in text + licences, f"a path of the build machine is in the output: {private}"
assert not re.search("https?://", text), "the SBOM names a host"
print(f"the SBOM is valid: {len(components)} components, with all {len(named)} crates that the binary names")
