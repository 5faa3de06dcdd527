"""Lints the chart, and validates what it renders from the values that `tidemark init` writes."""

import itertools
import os
from pathlib import Path

import kubernetes_validate
import yaml
from rendering import CHART, OPTIONAL, SITES, ChartCase, pods, run, sources


class Chart(ChartCase):
    def test_every_site_lints_and_matches_the_kubernetes_schemas(self):
        for site, flags in itertools.product(SITES, ("", OPTIONAL)):
            linted = self.helm("lint --strict", site, flags)
            self.assertEqual(linted.returncode, 0, linted.stdout)
            for resource in self.render(site, flags).values():
                if not resource["apiVersion"].startswith("monitoring.coreos.com"):
                    kubernetes_validate.validate(resource, "1.34", strict=True)
        planted = self.render("east")["Service/node-1"]
        planted["spec"]["publishNotReady"] = True
        with self.assertRaises(kubernetes_validate.ValidationError):
            kubernetes_validate.validate(planted, "1.34", strict=True)

    def test_every_pod_is_restricted_and_mounts_only_its_own_secret(self):
        for site in SITES:
            definition = yaml.safe_load((self.folder / f"kubernetes/{site}/kustomization.yaml").read_text())
            secrets = {
                one["name"]: {Path(file.split("=")[0]).name for file in one["files"]}
                for one in definition["secretGenerator"]
            }
            mounted = {}
            for name, resource in self.render(site, OPTIONAL).items():
                for pod in (one["spec"] for one in pods(resource)):
                    self.assertFalse(pod["automountServiceAccountToken"])
                    self.assertTrue(pod["securityContext"]["runAsNonRoot"])
                    self.assertEqual(pod["securityContext"]["seccompProfile"]["type"], "RuntimeDefault")
                    for container in pod["containers"] + pod.get("initContainers", []):
                        context = container["securityContext"]
                        self.assertEqual(context["capabilities"], {"drop": ["ALL"]})
                        self.assertTrue(context["readOnlyRootFilesystem"])
                        self.assertFalse(context["allowPrivilegeEscalation"])
                        self.assertNotIn("readyz", str(container.get("livenessProbe")))
                    for secret in (volume["secret"] for volume in pod["volumes"] if "secret" in volume):
                        self.assertEqual(secret["secretName"], name.split("/")[1].removesuffix("-test"))
                        mounted[secret["secretName"]] = {item["key"] for item in secret["items"]}
            # Its job is off by default.
            secrets.pop("restore", None)
            self.assertEqual(mounted, secrets)

    def test_restore_drill_is_off_by_default_and_runs_only_at_a_centre(self):
        store = [{"name": "TIDEMARK_BACKUP_TO", "value": "s3:tidemark/hourly"}]
        on = {"jobs": {"restore": {"enabled": True, "extraEnv": store}}}
        self.assertNotIn("CronJob/restore", self.render("west"))
        self.assert_refused("witness", "", "jobs.restore.enabled.*witness's site", on)
        self.assert_refused("west", "--set jobs.restore.enabled=true", "TIDEMARK_BACKUP_TO")
        west = self.render("west", "", on)
        kubernetes_validate.validate(west["CronJob/restore"], "1.34", strict=True)
        (pod,) = pods(west["CronJob/restore"])
        secrets = [volume["secret"] for volume in pod["spec"]["volumes"] if "secret" in volume]
        mounted = {one["secretName"]: {item["key"] for item in one["items"]} for one in secrets}
        own = {"peer.pem", "restore.pem", "restore.key", "restore.profile.toml"}
        self.assertEqual(mounted, {"restore": own, "node-4": {"keys.toml"}})
        for site in SITES:
            definition = (self.folder / f"kubernetes/{site}/kustomization.yaml").read_text()
            self.assertEqual("scripts/restore.key" in definition, site == "west")

    def test_an_upgrade_restarts_nothing_and_uninstalling_keeps_the_data(self):
        rendered = [resource for site in SITES for resource in self.render(site).values()]
        strategies = [it["spec"]["updateStrategy"]["type"] for it in rendered if it["kind"] == "StatefulSet"]
        self.assertEqual(strategies, ["OnDelete"] * 9)
        claims = [it["metadata"]["annotations"] for it in rendered if it["kind"] == "PersistentVolumeClaim"]
        self.assertEqual([claim["helm.sh/resource-policy"] for claim in claims], ["keep"] * 10)

    def test_an_eviction_never_costs_the_quorum(self):
        for count, available in ((1, 1), (2, 2), (3, 2), (5, 4)):
            nodes = ",".join(f'{{"id":{id},"host":"n.n.svc","port":7443}}' for id in range(1, count + 1))
            budget = self.render("east", f"--set-json nodes=[{nodes}]")["PodDisruptionBudget/nodes"]
            self.assertEqual(budget["spec"]["minAvailable"], available)

    def test_pods_spread_over_machines_and_zones(self):
        machine, zone = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
        for spread, keys in (("required", [machine]), ("zones", [zone]), ("preferred", [])):
            east = self.render("east", f"--set spread={spread}")
            for name, demanded in (("node-1", keys), ("portal", [])):
                pod = east[f"StatefulSet/{name}"]["spec"]["template"]
                rules = pod["spec"]["affinity"]["podAntiAffinity"]
                required = rules.get("requiredDuringSchedulingIgnoredDuringExecution", [])
                weighted = rules["preferredDuringSchedulingIgnoredDuringExecution"]
                terms = required + [one["podAffinityTerm"] for one in weighted]
                self.assertEqual([term["topologyKey"] for term in terms], [*demanded, machine, zone])
                for term in terms:
                    selector = term["labelSelector"]["matchLabels"]
                    self.assertLessEqual(selector.items(), pod["metadata"]["labels"].items())

    def test_portal_has_a_target_that_outlives_its_pods(self) -> None:
        east = self.render("east", OPTIONAL)
        (fixed,) = east["ScrapeConfig/portal"]["spec"]["staticConfigs"]
        self.assertEqual(fixed["targets"], ["portal.tidemark-east.svc:8403"])
        self.assertIn({"name": "metrics", "port": 8403}, east["Service/portal"]["spec"]["ports"])

    def test_each_port_is_open_only_to_its_callers(self):
        east = self.render("east")
        ends = {"portal", "job", "balancer"}
        expected = {
            "peer": {"node"},
            "front": ends,
            "back": ends,
            "operator": {"job"},
            "health": {"balancer"},
        }
        self.assertEqual(sources(east["NetworkPolicy/node"]), expected)
        self.assertEqual(sources(east["NetworkPolicy/deny-others"]), {})
        self.assertNotIn("NetworkPolicy/portal", east)
        expected = {"pages": {"proxy"}, "health": {"proxy", "prom"}, "metrics": {"prom"}}
        self.assertEqual(sources(self.render("east", OPTIONAL)["NetworkPolicy/portal"]), expected)
        node = self.render("east", OPTIONAL)["NetworkPolicy/node"]
        self.assertEqual(sources(node)["metrics"], {"prom", "192.0.2.0/24"})
        witness = self.render("witness", OPTIONAL)["NetworkPolicy/witness"]
        self.assertEqual(sources(witness)["peer"], {"node", "192.0.2.0/24"})

    def test_a_bad_value_is_refused_by_name(self):
        for site, value, name in (
            ("east", "image.repository=", "image.repository"),
            ("east", "image.repository=tidemark:1", "image.repository"),
            ("east", "node.storge=1Gi", "storge"),
            ("east", "node.storage=50GB", "node.storage"),
            ("east", "spread=yes", "spread"),
            ("east", "userId=0", "userId"),
            ("east", "node.resources.limits.cpu=500m", "limits.cpu"),
            (
                "east",
                "node.resources.limits.cpu=64,node.resources.limits.memory=1Gi,node.resources.requests=null",
                "limits.memory.*1600Mi",
            ),
            ("east", "networkPolicy.clients={192.0.2.1}", "networkPolicy.clients"),
            ("east", "service.type=LoadBalancer", "networkPolicy.sites"),
            ("east", "portal.ingress.enabled=true", "networkPolicy.ingress"),
            ("east", "witness.enabled=true", "witness.enabled"),
            ("east", "namespace=other", "namespace"),
            ("west", "jobs.drill.schedule=daily", "jobs.drill.schedule"),
            ("witness", "jobs.archive.storage=", "jobs.archive.existingClaim"),
        ):
            self.assert_refused(site, f"--set {value}", name)

    def test_the_chart_has_the_binarys_version(self):
        chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
        version = run(f"{os.environ['TIDEMARK_BIN']} --version").stdout.split()[-1]
        self.assertEqual((chart["version"], chart["appVersion"]), (version, version))
