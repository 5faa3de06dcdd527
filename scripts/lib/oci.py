"""Writes the container image as an OCI archive, without a registry, a daemon or root.

Usage: oci.py PACKAGE-ROOT VERSION ARCHITECTURE ARCHIVE
"""

import gzip
import hashlib
import io
import json
import os
import re
import subprocess
import sys
import tarfile
import time
from pathlib import Path, PurePosixPath

MEDIA_TYPE = "application/vnd.oci.image"
# The same user as in deploy/container/Containerfile, so that both images can use one volume.
USER = 10001
DATA = "var/lib/tidemark"
BINARY = "usr/bin/tidemark"
TIME = int(os.environ.get("SOURCE_DATE_EPOCH", time.time()))
# Debian's names that differ from OCI's.
ARCHITECTURES = {"ppc64el": "ppc64le", "i386": "386", "armhf": "arm"}


def output(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout


def libraries(binary: Path) -> dict[str, bytes]:
    """The shared libraries with their licences, and their packages' versions for image scanners."""
    files = {}
    for path in re.findall(r"(/\S+) \(0x", output("ldd", str(binary))):
        files[path[1:]] = Path(path).read_bytes()
        # dpkg may know the file with or without /usr.
        owners = output("dpkg-query", "--search", f"*{os.path.realpath(path).removeprefix('/usr')}")
        package = owners.splitlines()[-1].partition(": ")[0]
        name = package.partition(":")[0]
        files[f"var/lib/dpkg/status.d/{name}"] = output("dpkg-query", "--status", package).encode()
        terms = Path(f"/usr/share/doc/{name}/copyright")
        cited = re.findall(r"/usr/share/common-licenses/[-\w.]*\w", terms.read_text())
        files |= {str(one)[1:]: one.read_bytes() for one in (terms, *map(Path, cited))}
    return files


def contents(root: Path) -> dict[str, bytes]:
    ours = [BINARY, "usr/share/tidemark/sbom.cdx.json", "usr/share/tidemark/third-party-licences.txt"]
    return {
        **{path: (root / path).read_bytes() for path in ours},
        **libraries(root / BINARY),
        "usr/share/tidemark/LICENSE": (Path(__file__).parents[2] / "LICENSE").read_bytes(),
        "etc/os-release": Path("/etc/os-release").read_bytes(),
        "etc/nsswitch.conf": b"hosts: files dns\n",
        "etc/passwd": f"tidemark:x:{USER}:{USER}::/{DATA}:/nonexistent\n".encode(),
        "etc/group": f"tidemark:x:{USER}:\n".encode(),
    }


def archive(files: dict[str, bytes], *empty_folders: str) -> bytes:
    paths = {*files, *empty_folders}
    paths |= {str(parent) for path in paths for parent in PurePosixPath(path).parents[:-1]}
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as tar:
        for path in sorted(paths):
            entry, content = tarfile.TarInfo(path), files.get(path, b"")
            entry.mtime, entry.size = TIME, len(content)
            if path not in files:
                entry.type, entry.mode = tarfile.DIRTYPE, {"tmp": 0o1777, DATA: 0o700}.get(path, 0o755)
            elif content.startswith(b"\x7fELF"):
                entry.mode = 0o755
            if path == DATA:
                entry.uid = entry.gid = USER
            tar.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def encode(document: object) -> bytes:
    return json.dumps(document).encode()


def image(layer: bytes, version: str, architecture: str) -> bytes:
    blobs: dict[str, bytes] = {}

    def store(kind: str, content: bytes) -> dict[str, object]:
        blobs[f"blobs/{digest(content).replace(':', '/')}"] = content
        return {"mediaType": f"{MEDIA_TYPE}.{kind}", "digest": digest(content), "size": len(content)}

    config = {
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(TIME)),
        "os": "linux",
        "architecture": ARCHITECTURES.get(architecture, architecture),
        "rootfs": {"type": "layers", "diff_ids": [digest(layer)]},
        "history": [{"created_by": "scripts/package"}],
        "config": {
            "User": f"{USER}:{USER}",
            "WorkingDir": f"/{DATA}",
            "Env": ["PATH=/usr/bin"],
            "Entrypoint": [f"/{BINARY}"],
            "Cmd": ["serve", "--config", "/etc/tidemark/node/node.toml"],
            "Labels": {"org.opencontainers.image.version": version},
        },
    }
    manifest = {
        "schemaVersion": 2,
        "mediaType": f"{MEDIA_TYPE}.manifest.v1+json",
        "config": store("config.v1+json", encode(config)),
        "layers": [store("layer.v1.tar+gzip", gzip.compress(layer, 4, mtime=0))],
    }
    config_path, layer_path = blobs
    name = f"localhost/tidemark:{version}"
    names = {"org.opencontainers.image.ref.name": name, "io.containerd.image.name": name}
    entry = store("manifest.v1+json", encode(manifest)) | {"annotations": names}
    return archive(
        {
            **blobs,
            "oci-layout": encode({"imageLayoutVersion": "1.0.0"}),
            "index.json": encode({"schemaVersion": 2, "manifests": [entry]}),
            # `docker load` reads this one.
            "manifest.json": encode([{"Config": config_path, "RepoTags": [name], "Layers": [layer_path]}]),
        }
    )


def main(root: str, version: str, architecture: str, out: str) -> None:
    Path(out).write_bytes(image(archive(contents(Path(root)), "tmp", DATA), version, architecture))


if __name__ == "__main__":
    main(*sys.argv[1:])
