"""nginx, Caddy, Traefik and the chart's Ingress publish the same part of the portal.

Each reader fails on a route that it does not understand. tests/portal runs the three proxies, and
`scripts/kubernetes test` runs the Ingress.
"""

import os
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection

import yaml
from rendering import OPTIONAL, ROOT, ChartCase, sources

PROXIES = ROOT / "deploy/portal"
REFUSED, PAGES = "refused", "pages"
# The portal of this test protects no application, and only the check itself reports that.
CHECKED = "no such [[application]]"


@dataclass
class PublicRules:
    host: str
    has_tls: bool
    # By path prefix. The longest one applies.
    routes: dict[str, str]


@dataclass
class ProxyRules:
    """Those that an Ingress cannot express."""

    application_host: str
    check_path: str
    connect_timeouts: set[str]
    check_timeout: str
    outage_status: set[str]


def one(pattern: str, text: str) -> str:
    (found,) = set(re.findall(pattern, text))
    return str(found)


def statements(text: str) -> list[tuple[list[str], str]]:
    """Each top-level line of an nginx or Caddy file: its words, and its block if it opens one."""
    found: list[tuple[list[str], str]] = []
    depth = 0
    for line in text.splitlines():
        words = line.partition("#")[0].replace(";", " ").split()
        if depth:
            found[-1] = (found[-1][0], f"{found[-1][1]}{' '.join(words)}\n")
        elif words:
            found.append(([word for word in words if word != "{"], ""))
        depth += words.count("{") - words.count("}")
    return [(words, block.removesuffix("}\n")) for words, block in found]


def nginx() -> tuple[PublicRules, ProxyRules]:
    text = (PROXIES / "nginx.conf").read_text()
    servers = {one(r"listen (\d+)", block): block for words, block in statements(text) if words == ["server"]}
    portal, application = servers["443"], servers["8443"]
    routes = {}
    for words, block in statements(portal):
        assert words[0] not in ("rewrite", "return", "if", "include"), words
        if words[0] == "location" and not block.startswith("internal"):
            (prefix,) = words[1:]
            is_refused = block == "return 404\n"
            assert is_refused or ("proxy_pass" in block and not re.search("location|rewrite", block)), block
            routes[prefix] = REFUSED if is_refused else PAGES
    check = next(block for _, block in statements(application) if "/forward-auth/" in block)
    return PublicRules(one(r"server_name (\S+)", portal), "listen 443 ssl" in portal, routes), ProxyRules(
        one(r"server_name (\S+)", application),
        one(r"/forward-auth/\w+", check),
        set(re.findall(r"proxy_connect_timeout (\w+)", portal + application)),
        one(r"proxy_read_timeout (\w+)", check),
        set(re.findall(r"error_page 5[\d ]+=(\d+)", portal + application)),
    )


def caddy() -> tuple[PublicRules, ProxyRules]:
    blocks = {words[0]: block for words, block in statements((PROXIES / "Caddyfile").read_text())}
    portal, application = (next(site for site in blocks if site.endswith(port)) for port in (":443", ":8443"))
    routes = {}
    for words, _ in statements(blocks[portal]):
        path = next((word for word in words[1:2] if word[0] in "/@"), "/*")
        if words[0] not in ("tls", "handle_errors"):
            assert path.endswith("*"), words
            assert words[0] == "reverse_proxy" or words == ["respond", path, "404"], words
            routes[path[:-1]] = PAGES if words[0] == "reverse_proxy" else REFUSED
    text = "".join(blocks.values())
    return PublicRules(one("//(.*):", portal), portal.startswith("https:"), routes), ProxyRules(
        one("//(.*):", application),
        one(r"rewrite (/forward-auth/\w+)", blocks[application]),
        set(re.findall(r"dial_timeout (\w+)", text)),
        one(r"response_header_timeout (\w+)", blocks[application]),
        set(re.findall(r"(?m)(?:^status|unavailable\") (\d+)$", blocks["(tidemark_down)"])),
    )


def traefik() -> tuple[PublicRules, ProxyRules]:
    http = yaml.safe_load((PROXIES / "traefik-routes.yml").read_text())["http"]
    # A router without entry points listens on all of them.
    (portal,) = (it for it in http["routers"].values() if "portal" in it.get("entryPoints", ["portal"]))
    host, *exceptions = portal["rule"].split(" && ")
    assert portal["service"] == "portal", portal
    routes = {one(r"^!PathPrefix\(`([^`]*)`\)$", term): REFUSED for term in exceptions} | {"/": PAGES}
    timeouts = {name: it["forwardingTimeouts"] for name, it in http["serversTransports"].items()}
    return PublicRules(one(r"^Host\(`([^`]*)`\)$", host), "tls" in portal, routes), ProxyRules(
        one(r"^Host\(`([^`]*)`\)$", http["routers"]["application"]["rule"]),
        one(r"/forward-auth/\w+", http["middlewares"]["check"]["forwardAuth"]["address"]),
        {it["dialTimeout"] for it in timeouts.values()},
        timeouts["check"]["responseHeaderTimeout"],
        set(map(str, http["middlewares"]["portal-down"]["errors"]["statusRewrites"].values())),
    )


def get(address: str, path: str) -> tuple[int, str]:
    with closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.status, response.read().decode()


class Proxies(ChartCase):
    @contextmanager
    def portal(self) -> Iterator[dict[str, str]]:
        """Runs the chart's portal without a cluster. Yields the address of each of its Service's ports."""
        config, profile = self.folder / "portal.toml", self.folder / "profile.toml"
        config.write_text(re.sub(r"0\.0\.0\.0:\d+", "127.0.0.1:0", config.read_text()))
        local = re.sub(r"node-\S+\.svc:\d+", "127.0.0.1:1", profile.read_text())
        profile.write_text(re.sub(r"(?m)^portals = .*", "portals = []", local))
        command = [os.environ["TIDEMARK_BIN"], "portal", "--config", str(config)]
        with subprocess.Popen(
            command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
        ) as process:
            deadline = threading.Timer(60, process.kill)
            deadline.start()
            try:
                assert process.stdout
                names, addresses, output = {"portal": "pages"}, {}, ""
                for line in process.stdout:
                    output += line
                    if found := re.match(r"(\w+).* listening on ([\d.:]+)", line):
                        addresses[names.get(found[1], found[1])] = found[2]
                    if len(addresses) == 3:
                        break
                self.assertEqual(addresses.keys(), {"pages", "health", "metrics"}, output)
                yield addresses
            finally:
                deadline.cancel()
                process.kill()

    def ingress(self, listeners: dict[str, str]) -> PublicRules:
        """An Ingress cannot refuse a path, so the real portal shows what each backend does with it."""
        east = self.render("east", OPTIONAL)
        spec = east["Ingress/portal"]["spec"]
        (rule,) = spec["rules"]
        self.assertNotIn("defaultBackend", spec)
        paths = [path["path"] for path in rule["http"]["paths"]]
        self.assertEqual(paths, sorted(paths, key=len, reverse=True), "some controllers take the first match")
        routes = {}
        for path in rule["http"]["paths"]:
            service, prefix = path["backend"]["service"], path["path"].rstrip("/") + "/"
            self.assertEqual((path["pathType"], service["name"]), ("Prefix", "portal"))
            port = service["port"]["name"]
            # The controller must reach it, or it may drop the rule.
            self.assertIn("proxy", sources(east["NetworkPolicy/portal"])[port])
            status, body = get(listeners[port], "/forward-auth/reports")
            self.assertEqual(status, 404)
            routes[prefix] = PAGES if CHECKED in body else REFUSED
        return PublicRules(rule["host"], any(rule["host"] in it["hosts"] for it in spec["tls"]), routes)

    def test_all_four_have_the_same_rules(self) -> None:
        # Everything else is published, so a page that the portal gains needs no new rule.
        public = PublicRules("login.example.com", True, {"/forward-auth/": REFUSED, "/": PAGES})
        shared = ProxyRules(public.host, "/forward-auth/reports", {"1s"}, "2850ms", {"503"})
        for read in (nginx, caddy, traefik):
            with self.subTest(read.__name__):
                self.assertEqual(read(), (public, shared))
        with self.subTest("Ingress"), self.portal() as listeners:
            self.assertEqual(self.ingress(listeners), public)
            # A prefix is enough only while the portal accepts no other spelling of it.
            for path in (
                "//forward-auth/reports",
                "/forward-auth%2freports",
                "/%66orward-auth/reports",
                "/Forward-Auth/reports",
                "/./forward-auth/reports",
                "/login/../forward-auth/reports",
                "/forward-auth;x/reports",
                "/forward-auth\\reports",
                "/shadow/forward-auth/reports",
                "/dms/forward-auth/reports",
            ):
                self.assertNotIn(CHECKED, get(listeners["pages"], path)[1], path)
