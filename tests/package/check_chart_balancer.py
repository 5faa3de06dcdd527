"""The chart's HAProxy has the shipped rules, both centres' nodes, and only its own callers."""

from typing import Any

from rendering import BALANCER, CHART, OPTIONAL, ROOT, ChartCase, Objects, pods, sources

SHIPPED = (ROOT / "deploy/steering/haproxy.cfg").read_text()
SHIPPED_NODES = [
    (f"{centre}-{n}", f"10.{at}.0.{n}") for at, centre in ((1, "east"), (2, "west")) for n in "123"
]
HOSTS = [f"node-{n}.tidemark-{'east' if n <= 3 else 'west'}.svc" for n in range(1, 7)]


def rules(text: str) -> list[list[str]]:
    return [words for line in text.splitlines() if (words := line.partition("#")[0].split())]


def rendered_rules(objects: Objects) -> list[list[str]]:
    return rules(objects["ConfigMap/balancer"]["data"]["haproxy.cfg"])


def cluster(hosts: list[str], port: int = 7443) -> dict[str, Any]:
    """The values of a centre whose only node is the first."""
    targets = [f"[{host}]:{port + 5}" if ":" in host else f"{host}:{port + 5}" for host in hosts]
    return {"nodes": [{"id": 1, "host": hosts[0], "port": port}], "monitoring": {"targets": targets}}


class Balancer(ChartCase):
    def test_both_centres_run_the_shipped_rules_on_all_six_nodes(self) -> None:
        advice = "run: cp deploy/steering/haproxy.cfg deploy/kubernetes/chart/files"
        self.assertEqual((CHART / "files/haproxy.cfg").read_text(), SHIPPED, advice)
        expected = SHIPPED
        for (name, address), host in zip(SHIPPED_NODES, HOSTS, strict=True):
            expected = expected.replace(name, host).replace(address, f"{host}.cluster.local")
        for site in ("east", "west"):
            self.assertEqual(rendered_rules(self.render(site, BALANCER)), rules(expected))

    def test_the_pods_own_settings_override_no_rule(self) -> None:
        added = rules(self.render("east", BALANCER)["ConfigMap/balancer"]["data"]["pod.cfg"])
        own = added[added.index(["global"]) + 1 : added.index(["frontend", "probes"])]
        self.assertEqual([words[0] for words in own], ["nbthread", "maxconn", "hard-stop-after"])
        self.assertFalse({words[0] for words in own} & {words[0] for words in rules(SHIPPED)})
        self.assertIn(["backend", "running"], rules(SHIPPED), "the startup probe counts its servers")

    def test_it_takes_the_clusters_names_and_ports(self) -> None:
        values = cluster([HOSTS[0], "west-1.example.net", "192.0.2.1", "2001:db8::1"], 9000)
        east = self.render("east", f"{BALANCER} --set clusterDomain=london.internal", values)
        checked = [words[2:] for words in rendered_rules(east) if words[0] == "server" and "check" in words]
        addresses = [f"{HOSTS[0]}.london.internal", "west-1.example.net", "192.0.2.1", "2001:db8::1:"]
        self.assertEqual(checked, [[address, "check", "port", "9004"] for address in addresses] * 2)
        binds = [words[1] for words in rendered_rules(east) if words[0] == "bind"]
        self.assertEqual(binds, [":9000", ":9001", ":8405"])
        ports = east["Service/balancer"]["spec"]["ports"]
        self.assertEqual(ports, [{"name": "front", "port": 9000}, {"name": "back", "port": 9001}])

    def test_only_a_change_of_its_own_replaces_its_pods(self) -> None:
        def template(flags: str = "", values: Any = None) -> Any:
            return next(pods(self.render("east", f"{BALANCER} {flags}", values)["Deployment/balancer"]))

        self.assertEqual(template(), template("--set image.tag=next,balancer.replicas=3"))
        self.assertNotEqual(template(), template(values=cluster([*HOSTS, "node-7.tidemark-west.svc"])))

    def test_only_clients_reach_it_and_it_reaches_the_nodes(self) -> None:
        east = self.render("east", f"{OPTIONAL} --set networkPolicy.operators={{ops}},balancer.replicas=3")
        expected = {"front": {"trading"}, "back": {"trading"}, "metrics": {"prom"}}
        self.assertEqual(sources(east["NetworkPolicy/balancer"]), expected)
        for port in ("front", "back", "health"):
            self.assertLessEqual({"balancer", "192.0.2.0/24"}, sources(east["NetworkPolicy/node"])[port])
        self.assertEqual(east["Deployment/balancer"]["spec"]["replicas"], 3)
        self.assertEqual(east["Service/balancer"]["spec"]["type"], "ClusterIP")
        for selector in (
            east["Service/balancer"]["spec"]["selector"],
            east["NetworkPolicy/balancer"]["spec"]["podSelector"]["matchLabels"],
            east["PodDisruptionBudget/balancer"]["spec"]["selector"]["matchLabels"],
            east["PodMonitor/balancer"]["spec"]["selector"]["matchLabels"],
        ):
            selected = [pod for pod in pods(east) if selector.items() <= pod["metadata"]["labels"].items()]
            self.assertEqual(selected, list(pods(east["Deployment/balancer"])))
        node = next(pods(east["StatefulSet/node-1"]))["spec"]["containers"][0]
        self.assertEqual(node["readinessProbe"]["httpGet"]["path"], "/readyz")

    def test_a_load_balancer_admits_only_the_clients_ranges(self) -> None:
        flags = f"{OPTIONAL} --set balancer.service.type=LoadBalancer"
        self.assert_refused("east", flags, "networkPolicy.clients")
        east = self.render("east", f"{flags},networkPolicy.clients={{trading,198.51.100.0/24}}")
        service = east["Service/balancer"]["spec"]
        self.assertEqual(service["loadBalancerSourceRanges"], ["198.51.100.0/24"])
        self.assertEqual(service["externalTrafficPolicy"], "Local")

    def test_it_is_off_by_default_and_at_the_witness(self) -> None:
        for objects in (self.render("east"), self.render("witness", BALANCER)):
            self.assertEqual([name for name in objects if "balancer" in name], [])

    def test_a_balancer_that_could_not_work_is_refused(self) -> None:
        self.assert_refused("east", f"{BALANCER} --set balancer.image=", "balancer.image")
        self.assert_refused("east", f"{BALANCER} --set networkPolicy.clients=null", "networkPolicy.clients")
        for targets, words in (
            ([f"{host}:7448" for host in HOSTS[:3]], "the other centre"),
            ([f"{host}:7448" for host in HOSTS[1:]], f"add {HOSTS[0]}:7448"),
            ([f"{host}:7448" for host in HOSTS[:5]] + [f"{HOSTS[5]}:9005"], "the same ports"),
        ):
            self.assert_refused("east", BALANCER, words, {"monitoring": {"targets": targets}})
