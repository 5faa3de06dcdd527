"""The values that Helm users ordinarily write are accepted and take effect, and mistakes are named."""

import shutil
from collections.abc import Iterator
from typing import Any

import kubernetes_validate
import yaml
from rendering import BALANCER, CHART, OPTIONAL, SITES, ChartCase, Objects, pods, run

NEAR = {"weight": 1, "podAffinityTerm": {"topologyKey": "rack"}}
# Those that a pod's spec has under the same name.
SPEC_SETTINGS = {
    "nodeSelector": {"disk": "ssd"},
    "tolerations": [{"key": "dedicated", "operator": "Exists"}],
    "topologySpreadConstraints": [
        {"maxSkew": 1, "topologyKey": "rack", "whenUnsatisfiable": "DoNotSchedule"}
    ],
    "priorityClassName": "high",
    "runtimeClassName": "sandboxed",
    "schedulerName": "other",
    "hostAliases": [{"ip": "192.0.2.1", "hostnames": ["mail"]}],
    "dnsConfig": {"searches": ["example.net"]},
}
SETTINGS = SPEC_SETTINGS | {
    "podLabels": {"team": "identity"},
    "podAnnotations": {"sidecar.istio.io/inject": False},
    "affinity": {"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [NEAR]}},
    "podSecurityContext": {"fsGroup": 1000660000},
    "serviceAccount": {"create": True, "name": "own", "annotations": {"role": "reader"}, "automount": True},
    "storageClass": "fast",
}
# For each section, a site that runs it, and how the names of its objects begin.
SECTIONS = {
    "node": ("west", ("node",)),
    "portal": ("west", ("portal",)),
    "balancer": ("west", ("balancer",)),
    "witness": ("witness", ("witness",)),
    "jobs": ("witness", ("backup", "archive")),
    "jobs.drill": ("west", ("drill",)),
    "jobs.backup": ("witness", ("backup",)),
    "jobs.archive": ("witness", ("archive",)),
}
# Without these, the chart could only guess.
NEEDED = {
    "spread",
    "image",
    "node",
    "witness",
    "portal",
    "jobs",
    "networkPolicy",
    "networkPolicy.enabled",
} | {
    *("cluster", "namespace", "siteNamespaces", "nodes", "image.repository", "node.storage"),
    *(f"witness.{key}" for key in ("enabled", "host", "port", "storage")),
    *(f"portal.{key}" for key in ("enabled", "url", "frontEnd", "backEnd")),
    *(f"jobs.{job}{key}" for job in ("drill", "backup", "archive") for key in ("", ".enabled", ".schedule")),
    *("jobs.drill.storage", "jobs.backup.storage", "jobs.archive.storage"),
    *("jobs.restore.enabled", "jobs.restore.schedule"),
}


def nested(path: str, value: Any) -> Any:
    for key in reversed(path.split(".") if path else []):
        value = {key: value}
    return value


def defaults(values: Any, prefix: str = "") -> Iterator[tuple[str, Any]]:
    for key, value in values.items():
        yield prefix + key, value
        if isinstance(value, dict):
            yield from defaults(value, f"{prefix}{key}.")


def resources(objects: Objects, name: str = "StatefulSet/node-1") -> Any:
    return next(pods(objects[name]))["spec"]["containers"][0]["resources"]


class Values(ChartCase):
    def assert_valid(self, objects: Objects) -> None:
        for resource in objects.values():
            if not resource["apiVersion"].startswith("monitoring.coreos.com"):
                kubernetes_validate.validate(resource, "1.34", strict=True)

    def assert_has_settings(self, pod: Any) -> None:
        spec = pod["spec"]
        self.assertEqual({key: spec.get(key) for key in SPEC_SETTINGS}, SPEC_SETTINGS)
        self.assertEqual(pod["metadata"]["labels"]["team"], "identity")
        self.assertEqual(pod["metadata"]["annotations"]["sidecar.istio.io/inject"], "false")
        self.assertIn(
            NEAR, spec["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
        )
        security = spec["securityContext"]
        self.assertEqual((security["fsGroup"], security["runAsUser"]), (1000660000, 10001))
        self.assertEqual((spec["serviceAccountName"], spec["automountServiceAccountToken"]), ("own", True))

    def test_a_parent_chart_switches_it_on_and_off(self) -> None:
        parent = self.folder / "parent"
        shutil.copytree(CHART, parent / "charts/tidemark")
        dependency = {"name": "tidemark", "version": "*", "alias": "login", "condition": "login.enabled"}
        chart = {"apiVersion": "v2", "name": "parent", "version": "1.0.0", "dependencies": [dependency]}
        (parent / "Chart.yaml").write_text(yaml.safe_dump(chart))
        own = {"image": {"repository": "tidemark"}, "node": {"resources": {"limits": {"cpu": None}}}}
        site = yaml.safe_load((self.folder / "kubernetes/east/values.yaml").read_text())

        def render(is_enabled: bool) -> Objects:
            values = {"global": {"domain": "example.net"}, "login": site | own | {"enabled": is_enabled}}
            line = f"helm template {parent} --kube-version 1.34.0 -n tidemark-east -f -"
            return self.objects(run(line, yaml.safe_dump(values)))

        self.assertEqual(resources(render(True))["limits"], {"memory": "4Gi"})
        self.assertEqual(render(False), {})
        for name in SITES:
            self.assertEqual(
                self.render(name, f"{OPTIONAL} --set enabled=false,serviceAccount.create=true"), {}
            )

    def test_every_form_of_quantity_is_passed_on(self) -> None:
        sizes = ("1.5Gi", "4G", "900M", "1048576Ki", "2000000k", ".5Ti", "1e9", "1E9", "+1.Gi", "1Pi", "1E")
        for size in (*sizes, 4_000_000_000, "1288490188800m"):
            amounts = {"memory": size, "ephemeral-storage": size}
            values = {"node": {"storage": size, "resources": {"requests": amounts, "limits": amounts}}}
            east = self.render("east", values=values)
            expected = {"cpu": "2", "memory": str(size), "ephemeral-storage": str(size)}
            self.assertEqual(resources(east), {"requests": expected, "limits": expected})
            claim = east["PersistentVolumeClaim/node-1"]["spec"]["resources"]
            self.assertEqual(claim, {"requests": {"storage": str(size)}})
        limits = {"cpu": "1.5", "hugepages-2Mi": "64Mi", "example.net/hsm": "1"}
        east = self.render(
            "east", values=nested("node.resources", {"requests": {"cpu": 0.25}, "limits": limits})
        )
        self.assertEqual(resources(east)["limits"], limits | {"memory": "4Gi"})
        self.assertEqual(resources(east)["requests"]["cpu"], "0.25")

    def test_the_memory_check_computes_with_every_form(self) -> None:
        # Two threads need 422 MiB, which is 442,499,072 bytes.
        for cpu, enough, too_little in (
            (2, "422Mi", "421.9Mi"),
            (2.9, "443M", "442M"),
            ("2.5", "0.413Gi", "0.412Gi"),
            ("2999m", 442_499_072, 442_499_071),
            ("2e0", "4.43e8", "4.42E8"),
            ("2000000u", "432128Ki", "442499k"),
            # Without a limit, the request counts.
            (None, "0.443G", "0.442G"),
        ):
            values = [
                nested(
                    "node.resources", {"requests": {"memory": 0}, "limits": {"cpu": cpu, "memory": memory}}
                )
                for memory in (enough, too_little)
            ]
            self.render("east", values=values[0])
            self.assert_refused("east", "", "limits.memory.* 2 hashing threads.*422Mi", values[1])

    def test_null_drops_a_limit(self) -> None:
        for path, limits in (
            ("limits.cpu", {"memory": "4Gi"}),
            ("limits.memory", {"cpu": "2"}),
            ("limits", {}),
        ):
            east = self.render("east", f"--set node.resources.{path}=null")
            self.assertEqual(resources(east), {"requests": {"cpu": "2", "memory": "4Gi"}, "limits": limits})

    def test_every_default_can_be_null_or_is_asked_for_by_name(self) -> None:
        paths = [path for path, _ in defaults(yaml.safe_load((CHART / "values.yaml").read_text()))]
        for path in NEEDED - {"jobs.archive.storage"}:
            self.assert_refused("west", f"--set {path}=null", path.split(".")[-1])
        optional = [path for path in paths if path not in NEEDED]
        # A null section hides its keys, so each depth has a turn. The last turn keeps the features on.
        switches = ("enabled", "balancer.image", "monitoring.targets", "networkPolicy.")
        leaves = [path for path in optional if not any(other.startswith(f"{path}.") for other in paths)]
        turns = [("", [path for path in optional if path.count(".") == depth]) for depth in range(4)]
        turns.append((OPTIONAL, [path for path in leaves if not any(part in path for part in switches)]))
        for flags, turn in turns:
            for site in ("west", "witness"):
                nulls = ",".join(f"{path}=null" for path in turn)
                done = self.helm("template", site, f"{flags} --set {nulls}")
                self.assert_valid(self.objects(done))
                self.assertNotRegex(done.stdout, "<no value>|<nil>|null\\b(?<!/dev/null)")

    def test_pod_settings_at_the_top_reach_every_pod(self) -> None:
        for site in ("west", "witness"):
            objects = self.render(site, BALANCER, SETTINGS)
            self.assert_valid(objects)
            self.assertEqual(objects["ServiceAccount/own"]["metadata"]["annotations"], {"role": "reader"})
            for pod in pods(objects):
                self.assert_has_settings(pod)

    def test_pod_settings_in_a_section_reach_only_its_pods(self) -> None:
        plain = {site: self.render(site, BALANCER) for site in ("west", "witness")}
        for section, (site, names) in SECTIONS.items():
            objects = self.render(
                site, BALANCER, nested(section, SETTINGS | {"annotations": {"owner": "ops"}})
            )
            del objects["ServiceAccount/own"]
            self.assertEqual(objects.keys(), plain[site].keys())
            for path, resource in objects.items():
                kind, name = path.split("/")
                if not name.startswith(names):
                    self.assertEqual(resource, plain[site][path], section)
                    continue
                for pod in pods(resource):
                    self.assert_has_settings(pod)
                if kind == "PersistentVolumeClaim":
                    self.assertEqual(resource["spec"]["storageClassName"], "fast")
                if kind in ("StatefulSet", "Deployment", "CronJob"):
                    for annotated in (resource, resource["spec"].get("jobTemplate", resource)):
                        self.assertEqual(annotated["metadata"]["annotations"], {"owner": "ops"})

    def test_a_section_adds_to_maps_and_replaces_the_rest(self) -> None:
        backup = {"podLabels": {"b": 3, "c": None}, "tolerations": [], "serviceAccount": {"create": True}}
        values = {
            "podLabels": {"a": 1, "b": 1, "c": 1},
            "tolerations": SPEC_SETTINGS["tolerations"],
            "serviceAccount": {"name": "existing"},
            "jobs": {"podLabels": {"b": 2}, "backup": backup},
        }
        objects = self.render("witness", values=values)
        for name, labels, has_tolerations, account in (
            ("StatefulSet/witness", ["1", "1", "1"], True, "existing"),
            ("CronJob/archive", ["1", "2", "1"], True, "existing"),
            ("CronJob/backup", ["1", "3", None], False, "tidemark-jobs-backup"),
        ):
            (pod,) = pods(objects[name])
            self.assertEqual([pod["metadata"]["labels"].get(key) for key in "abc"], labels)
            self.assertEqual("tolerations" in pod["spec"], has_tolerations)
            self.assertEqual(pod["spec"]["serviceAccountName"], account)
            self.assertFalse(pod["spec"]["automountServiceAccountToken"])
        accounts = [name for name in objects if name.startswith("ServiceAccount/")]
        self.assertEqual(accounts, ["ServiceAccount/tidemark-jobs-backup"])

    def test_own_anti_affinity_keeps_the_nodes_apart(self) -> None:
        key = "requiredDuringSchedulingIgnoredDuringExecution"
        east = self.render(
            "east", values=nested(f"affinity.podAntiAffinity.{key}", [{"topologyKey": "rack"}])
        )
        terms = next(pods(east["StatefulSet/node-1"]))["spec"]["affinity"]["podAntiAffinity"][key]
        self.assertEqual([term["topologyKey"] for term in terms], ["kubernetes.io/hostname", "rack"])

    def test_common_values_reach_every_object_and_change_no_selector(self) -> None:
        values = {
            "commonLabels": {"centre": 4711},
            "commonAnnotations": {"owner": "ops"},
            "imagePullSecrets": [{"name": "second"}],
            "image": {"tag": 20270105},
        }
        for site in ("west", "witness"):
            plain, objects = self.render(site, OPTIONAL), self.render(site, OPTIONAL, values)
            for resource in (*objects.values(), *pods(objects)):
                self.assertEqual(resource["metadata"]["labels"]["centre"], "4711")
                self.assertEqual(resource["metadata"]["annotations"]["owner"], "ops")
            for pod in pods(objects):
                self.assertEqual(pod["spec"]["imagePullSecrets"], [{"name": "pull"}, {"name": "second"}])
                self.assertRegex(
                    pod["spec"]["containers"][0]["image"], "tidemark:20270105(-debian)?$|^haproxy"
                )
            for name, resource in objects.items():
                self.assertEqual(*(it.get("spec", {}).get("selector") for it in (resource, plain[name])))

    def test_a_misspelt_key_is_refused_in_every_section(self) -> None:
        values = yaml.safe_load((CHART / "values.yaml").read_text())
        for section in ("", *(path for path, value in defaults(values) if isinstance(value, dict) and value)):
            self.assert_refused("east", "", "podLables", nested(section, {"podLables": {}}))

    def test_a_mistaken_value_is_refused_by_name(self) -> None:
        for value, words in (
            ("enabled=yes", "enabled"),
            ("node.resources.limits.memory=4GB", "limits.memory"),
            ("node.resources.limits.memory=4gi", "limits.memory"),
            ("node.resources.limits.memory=4K", "limits.memory"),
            ("node.resources.requests.cpu=-1", "requests.cpu"),
            ("node.resources.limits.memory=4G", "requests.memory: 4Gi is above .* 4G"),
            ("node.resources.requests.cpu=null,node.resources.limits.cpu=0.9", "limits.cpu: a node needs"),
            ("portal.resources.requests.memory=512m", "portal.resources.requests.memory.*unit"),
            ("node.storage=50", "node.storage.*unit"),
            ("jobs.drill.storage=20", "jobs.drill.storage.*unit"),
            ("podLabels.tidemark/member=node-1", "podLabels"),
            ("jobs.podLabels.app\\.kubernetes\\.io/component=node", "podLabels"),
            ("portal.tolerations=all", "tolerations"),
            ("node.podSecurityContext.runAsUser=0", "runAsUser"),
            ("podSecurityContext.runAsNonRoot=false", "runAsNonRoot"),
            ("podSecurityContext.seccompProfile.type=Unconfined", "seccompProfile"),
            ("jobs.serviceAccount.annotations.role=x", "jobs.serviceAccount.annotations"),
        ):
            self.assert_refused("west", f"--set {value}", words)
