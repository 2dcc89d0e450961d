"""The files for Kubernetes, KEDA and Prometheus, used together against a real node. Prometheus is real; the tests stand in for the other two."""

import json
import os
import pathlib
import re
import subprocess
import urllib.parse
import urllib.request

import pytest
from machines import BINARY, PROJECT, run, wait_until

DEPLOY = PROJECT / "scripts/deploy"


def read_yaml(file):
    # Imported here, so that pytest can collect this file where pyyaml is not installed.
    import yaml

    return list(yaml.safe_load_all((DEPLOY / file).read_text()))


def resources(file, kind):
    return [resource for resource in read_yaml(file) if resource["kind"] == kind]


def pod_template():
    (stateful_set,) = resources("kubernetes.yaml", "StatefulSet")
    return stateful_set["spec"]["template"]


def node_container():
    (container,) = pod_template()["spec"]["containers"]
    return container


# `exec` runs its command here, and `create secret generic NAME --from-literal KEY=VALUE` writes secrets/NAME/KEY.
KUBECTL = """
kubectl() {
    case $1 in
    exec) shift 3 && "$@" ;;
    create) mkdir -p "secrets/$4" && printf %s "${6#*=}" > "secrets/$4/${6%%=*}" ;;
    esac
}
"""


@pytest.fixture
def node(network):
    """A node with a cluster key as in the StatefulSet, after the commands at the top of keda.yaml have run."""
    directory = network.directory
    (mounted,) = (argument.partition("=")[2] for argument in node_container()["args"] if argument.startswith("--cluster-key="))
    (directory / "cluster-key").write_text(run(BINARY, "key", "new"))
    (directory / "cluster-key").chmod(0o600)
    started = network.machine().node("--cluster-key", directory / "cluster-key", "--http", "0.0.0.0:8000")
    wait_until(lambda: started.request("GET", "/readyz")[0] == 200, started.log.read_text)
    assert started.request("GET", "/api/scaling")[0] == started.request("GET", "/metrics")[0] == 401
    (directory / "bin").mkdir()
    (directory / "bin/apus").symlink_to(BINARY)
    commands = "\n".join(re.findall(r"(?m)^# (kubectl .*)", (DEPLOY / "keda.yaml").read_text())).replace(mounted, "cluster-key")
    environment = {"PATH": f"{directory}/bin:{os.environ['PATH']}", "HOME": str(directory)}
    assert network.start(["sh", "-ec", KUBECTL + commands], started.machine.namespace, cwd=directory, env=environment).wait(30) == 0
    return started


def poll(node, trigger):
    """Emulates one poll by KEDA's `metrics-api` scaler, and returns the value that it reads."""
    metadata = trigger["metadata"]
    assert trigger["type"] == "metrics-api" and metadata["authMode"] == "bearer"
    (authentication,) = (
        resource
        for resource in resources("keda.yaml", "TriggerAuthentication")
        if resource["metadata"]["name"] == trigger["authenticationRef"]["name"]
    )
    (secret,) = (reference for reference in authentication["spec"]["secretTargetRef"] if reference["parameter"] == "token")
    url = urllib.parse.urlsplit(metadata["url"])
    (service,) = (service for service in resources("kubernetes.yaml", "Service") if url.hostname.startswith(service["metadata"]["name"] + "."))
    assert url.port in [port["port"] for port in service["spec"]["ports"]]
    node.environment["APUS_TOKEN"] = (node.network.directory / "secrets" / secret["name"] / secret["key"]).read_text()
    status, value = node.request("GET", f"{url.path}?{url.query}".rstrip("?"))
    assert status == 200, value
    for step in metadata["valueLocation"].split("."):
        if query := re.fullmatch(r'#\((\w+)=="(.*)"\)', step):
            (value,) = (element for element in value if element[query[1]] == query[2])
        else:
            value = value[step]
    return value


def test_keda_reads_zero_for_an_unused_queue_and_more_after_its_first_task(node):
    triggers = [trigger for scaled in resources("keda.yaml", "ScaledObject") for trigger in scaled["spec"]["triggers"]]
    assert [poll(node, trigger) for trigger in triggers] == [0, 0]
    submit = node.network.start(
        [BINARY, "submit", "sleep", '{"seconds": 60}', "--queue", "thumbnails", "--node", "http://127.0.0.1:8000"],
        node.machine.namespace,
        env={"PATH": os.environ["PATH"], "APUS_CLUSTER_KEY": (node.network.directory / "cluster-key").read_text()},
    )
    assert submit.wait(30) == 0
    wait_until(lambda: all(poll(node, trigger) >= 1 for trigger in triggers), "both triggers request a slot")


def test_prometheus_scrapes_a_pod_with_its_token(node):
    network = node.network
    (configuration,) = read_yaml("prometheus/prometheus-kubernetes.yml")
    (job,) = configuration["scrape_configs"]
    secret = pathlib.Path(job["authorization"]["credentials_file"]).relative_to("/etc/prometheus")
    job["authorization"]["credentials_file"] = str(network.directory / secret)
    # Discovery reports one target for each port of a pod.
    assert job.pop("kubernetes_sd_configs") == [{"role": "pod"}]
    pod = {f"__meta_kubernetes_pod_label_{name}": value for name, value in pod_template()["metadata"]["labels"].items()}
    job["static_configs"] = [
        {
            "targets": [f"{node.machine.address}:{port['containerPort']}"],
            "labels": {**pod, "__meta_kubernetes_pod_name": "apus-0", "__meta_kubernetes_pod_container_port_name": port["name"]},
        }
        for port in node_container()["ports"]
    ]
    # JSON is valid YAML.
    (network.directory / "prometheus.yml").write_text(json.dumps({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
    network.start(
        ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=series", "--web.listen-address=127.0.0.1:9090"],
        network.hub,
        cwd=network.directory,
        stderr=subprocess.DEVNULL,
    )

    def scraped():
        try:
            with (
                network.on_bridge(),
                urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                    "http://127.0.0.1:9090/api/v1/query?query=up", timeout=5
                ) as response,
            ):
                return json.load(response)["data"]["result"]
        except OSError:
            return None

    (up,) = wait_until(scraped, "Prometheus has scraped")
    assert (up["metric"]["job"], up["metric"]["instance"], up["value"][1]) == ("apus", "apus-0", "1")


def test_every_compose_service_returns_after_a_reboot() -> None:
    (compose,) = read_yaml("compose.yaml")
    assert {service.get("restart") for service in compose["services"].values()} == {"unless-stopped"}


@pytest.mark.parametrize("label", ["europe-west1-b", "PHX-AD-1", ""])
def test_a_pod_takes_its_zone_from_the_label_that_spreads_the_pods(label: str) -> None:
    (spread,) = pod_template()["spec"]["topologySpreadConstraints"]
    source = {"fieldRef": {"fieldPath": f"metadata.labels['{spread['topologyKey']}']"}}
    environment = {variable["name"]: label for variable in node_container()["env"] if variable.get("valueFrom") == source}
    settings = json.loads(subprocess.check_output([BINARY, "node", "--print-config", "--json"], env=environment))
    assert settings["zone"] == {"value": label or None, "source": "APUS_ZONE"}


def test_the_image_has_a_numeric_user_as_the_pod_requires():
    context = pod_template()["spec"]["securityContext"]
    assert context["runAsNonRoot"] and re.search(rf"(?m)^USER [1-9]\d*:{context['fsGroup']}$", (DEPLOY / "Dockerfile").read_text())


def test_pods_with_ipv6_addresses_form_a_cluster_that_commands_in_a_pod_reach(network):
    image = dict(word.split("=") for line in re.findall(r"(?m)^ENV (.*)", (DEPLOY / "Dockerfile").read_text()) for word in line.split())
    machines = [network.machine() for _ in range(3)]
    seeds = ",".join(f"[fd77::{machine.number}]:9000" for machine in machines)
    arguments = ["--http", image["APUS_HTTP"], "--peer", image["APUS_PEER"], "--seeds", seeds]
    nodes = [machine.node(*arguments, environment=image | {"APUS_ADVERTISE": f"fd77::{machine.number}"}) for machine in machines]
    wait_until(lambda: all(node.request("GET", "/readyz")[0] == 200 for node in nodes), nodes[0].log.read_text)
    for options in ([], ["--node", f"http://[fd77::{machines[1].number}]:8000"]):
        command = [BINARY, "submit", "echo", '"hello"', "--wait", *options]
        assert network.start(command, machines[0].namespace, cwd=network.directory, env=image | {"PATH": os.environ["PATH"]}).wait(60) == 0
