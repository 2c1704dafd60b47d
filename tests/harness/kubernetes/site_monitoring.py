"""One Prometheus for a hub and a site in another cluster, with the ServiceMonitors and the alerts of their charts."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import yaml

from . import scraping
from .helm import Helm, one
from .prometheus import Prometheus, prometheus

_ON = "--set=metrics.scrapeFrom={monitoring},metrics.serviceMonitor.enabled=true,metrics.prometheusRule.enabled=true"
_REMOTE = "--set=joinCodeSecret=code,operator.image.registry=registry.example.com"


@contextmanager
def hub_and_site(helm: Helm, hub: Sequence[int], site: Sequence[int], namespace: str) -> Iterator[Prometheus]:
    """Scrape operators that run as processes. hub, site: the metrics ports of their replicas. namespace: the site's."""
    hubs, sites = helm.template("fedjob", _ON), helm.template("fedjob-site", _ON, _REMOTE, namespace=namespace)
    scrapes, groups = [], []
    for name, objects, ports in (("hub", hubs, hub), ("site", sites, site)):
        deployment = one(objects, "Deployment", "-operator")
        pod, space = deployment["spec"]["template"], deployment["metadata"]["namespace"]
        pods = [{**pod, "metadata": {**pod["metadata"], "namespace": space, "name": f"{name}-{p}"}} for p in ports]
        targets = [scraping.target(each, f"127.0.0.1:{port}") for each, port in zip(pods, ports, strict=True)]
        found = scraping.write(helm.folder / f"{name}.json", targets)
        scrapes.append({**scraping.by_monitor(found, one(objects, "ServiceMonitor")), "job_name": name})
        groups += one(objects, "PrometheusRule")["spec"]["groups"]
    rules = helm.folder / "rules.yaml"
    rules.write_text(yaml.safe_dump({"groups": groups}))
    with prometheus(helm.folder, *scrapes, rules=rules) as watching:
        yield watching
