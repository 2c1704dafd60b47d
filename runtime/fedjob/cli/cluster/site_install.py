"""The commands with which the administrator of an invited site installs its operator.  PURE"""

from __future__ import annotations

import shlex

from ...api.v1alpha1.site import SiteChart

_RELEASE = "site"
_NAMESPACE = "fedjob"
_CODE = "--set-file joinCode=join-code.txt"
_LOCAL = "localhost"  # the registry in the names of images that were built here


def instructions(chart: SiteChart, installed: str | None = None) -> list[str]:
    """Return lines of text for the site; commands are indented.

    installed: the version of a site that has been connected.
    """
    version = chart.version or ""
    if chart.reference:
        where, source = "in any folder", _source(chart, version)
        definitions = [
            f"helm pull {source}",
            f"tar -xzf {shlex.quote(f'fedjob-site-{version}.tgz')}",
            "kubectl apply --server-side -f fedjob-site/files/crds/",
        ]
    else:
        where, source = f"in a clone of fedjob {version}".rstrip(), _source(chart, "")
        definitions = ["kubectl apply --server-side -f crds/sitejobs.yaml -f crds/sitepolicies.yaml"]
    image = [f"--set-string {shlex.quote(f'operator.image.{key}={value}')}" for key, value in chart.image.items()]
    install = [f"helm install {_RELEASE} {source} -n {_NAMESPACE} --create-namespace", *image, _CODE]
    # `helm --wait` would also wait for the site's claims, which may bind only with their first job.
    wait = f"kubectl -n {_NAMESPACE} rollout status deployment/{_RELEASE}-operator --timeout 5m"
    commands = [*definitions, "touch site.yaml", f"{' '.join(install)} -f site.yaml", wait]
    lines = [
        f"At the site, {where}, with the code in join-code.txt and the site's policy in site.yaml:",
        *(f"  {command}" for command in commands),
        "While site.yaml is empty, the site connects but runs no job.",
    ]
    if chart.reference or chart.image.get("registry", _LOCAL) != _LOCAL:
        lines.append("If the registry requires a login, the site also needs a pull secret, named in imagePullSecrets.")
    else:
        lines.append("The site's nodes need the images of `make images`; or set operator.image.registry in site.yaml.")
        if "digest" in chart.image:
            lines.append("Import the hub's own archives there with hack/load-images, so that the digests match.")
    lines.append("On a Linux machine or with Slurm instead: fedjob-site join join-code.txt --policy site.yaml")
    if installed:  # in its own version, as an older chart could drop fields of its policy
        upgrade = f"helm upgrade {_RELEASE} {_source(chart, installed)} -n {_NAMESPACE} --reset-then-reuse-values"
        lines.append(f"If it still has its installation, this is enough: {upgrade} {_CODE}")
    return lines


def _source(chart: SiteChart, version: str) -> str:
    """Return the arguments of helm that name the chart."""
    if not chart.reference:
        return "charts/fedjob-site"
    return shlex.join([chart.reference, "--version", version, *(["--plain-http"] if chart.plain_http else [])])
