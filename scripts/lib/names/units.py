"""The rest of a black start: the other proxies' files, the services' restarts, and the timers' jobs."""

import os
import re
import subprocess
import time
from contextlib import closing
from pathlib import Path

from local_cluster import LocalCluster

from .gateway import DEPLOY
from .network import DOMAIN, Names

RESTART_SECONDS_MAX = 5
WAIT_SCRIPT = "systemd/wait-for-cluster"


def nginx_needs_no_name() -> str:
    """nginx resolves an upstream's name only at start, and refuses to start without it."""
    files = [*DEPLOY.glob("*/nginx.conf")]
    for file in files:
        text = file.read_text()
        upstreams = re.findall(r"(?m)^upstream (\w+)", text)
        hosts = re.findall(r"(?m)^ +(?:proxy_pass https?://|server (?!\{))([\w.-]+)", text)
        assert hosts, f"found no upstream in {file}"
        for host in hosts:
            assert host in upstreams or re.fullmatch(r"[\d.]+", host), f"{file} needs the name {host}"
    return f"{len(files)} files"


def units_never_give_up() -> str:
    files = [*DEPLOY.glob("systemd/*.service")]
    for file in files:
        lines = file.read_text().splitlines()
        if "Type=oneshot" not in lines:
            assert "StartLimitIntervalSec=0" in lines, f"{file.name} gives up"
            assert {"Restart=always", "Restart=on-failure"} & set(lines), f"{file.name} is not restarted"
            pauses = {f"RestartSec={seconds}" for seconds in range(1, RESTART_SECONDS_MAX + 1)}
            assert pauses & set(lines), f"{file.name} is restarted too late"
        elif "Persistent=true" in file.with_suffix(".timer").read_text() and "TIDEMARK_PROFILE" in str(lines):
            assert f"ExecStartPre=/usr/share/tidemark/{WAIT_SCRIPT}" in lines, f"{file.name} does not wait"
    return f"{len(files)} services"


def job_waits_for_the_cluster(names: Names, folder: Path) -> str:
    folder.mkdir()
    script = DEPLOY / WAIT_SCRIPT
    flags = ["--dir=cluster", "--nodes=1", "--always-open", "--host=east,west", "--port=7443"]
    with closing(LocalCluster(folder, os.environ["TIDEMARK_BIN"])) as cluster:
        cluster.execute("init", *flags, timeout=60).check_returncode()

        def serve(node: int) -> subprocess.Popen[str]:
            return cluster.launch(str(node), *cluster.command(str(node)))

        assert cluster.launch("job", "env", "TIDEMARK_PROFILE=missing.toml", script).wait(30) == 0
        job = cluster.launch("job", script)
        # systemd restarts a node only if it fails, and exit code 9 is final.
        assert serve(1).wait(30) not in (0, 9), "a node without its name would not be restarted"
        time.sleep(5)
        assert job.poll() is None, "the job did not wait for the names"
        names.records |= {f"east.{DOMAIN}": ["127.2.0.1"], f"west.{DOMAIN}": ["127.2.0.2"]}
        primary, _ = serve(1), serve(2)
        assert job.wait(60) == 0

        primary.kill()
        time.sleep(10)
        job = cluster.launch("job", script)
        time.sleep(10)
        assert job.poll() is None, "the job did not wait for the primary"
        serve(1)
        assert job.wait(60) == 0
    return "it waits for the names, and then for the primary"
