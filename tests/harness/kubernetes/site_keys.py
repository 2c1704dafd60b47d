"""The keys of a site and of its jobs, as the site's administrator sees them."""

from __future__ import annotations

import base64
import os
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fedjob.trust.security import cards
from fedjob_operator import names
from fedjob_operator.resources.observed import condition

from .control_plane import ADMIN, ControlPlane
from .kube import Kube

GUIDE = "guides/site-admin/identity.md"


@dataclass
class SiteAdmin:
    """The administrator of a site. folder: in which commands run."""

    plane: ControlPlane
    namespace: str
    folder: Path

    @property
    def admin(self) -> Kube:
        """The API server."""
        return self.plane.user(ADMIN)

    @property
    def status(self) -> Any:
        """The status of the site's policy."""
        return self.admin.get(names.SITE_POLICY, self.namespace, "default").get("status") or {}

    def reason(self) -> str:
        """Return the reason of the policy's condition SiteKeyReady, "" without it."""
        return condition({"status": self.status}, "SiteKeyReady")[1]

    def paste(self, commands: str) -> str:
        """Run commands of the guide. Return the last line of their output."""
        path = os.pathsep.join((str(self.plane.binaries), os.environ["PATH"]))
        environment = {"PATH": path, "KUBECONFIG": str(self.plane.kubeconfig(ADMIN)), "HOME": str(self.folder)}
        command = ["bash", "-ec", commands.replace("-n fedjob", f"-n {self.namespace}")]
        return subprocess.check_output(command, cwd=self.folder, env=environment, text=True).rpartition("\n")[2]

    def allow_swarm(self) -> None:
        """Let the policy's only rule allow Swarm."""
        [rule] = self.admin.get(names.SITE_POLICY, self.namespace, "default")["spec"]["rules"]
        spec = {"rules": [{**rule, "workflows": ["Swarm"]}]}
        self.admin.patch(names.SITE_POLICY, self.namespace, "default", {"spec": spec})

    def mounted(self, pod: Any) -> dict[str, bytes]:
        """Return the files of the only Secret that a pod mounts."""
        [name] = [volume["secret"]["secretName"] for volume in pod["spec"]["volumes"] if "secret" in volume]
        data = self.admin.get(names.SECRET, self.namespace, name)["data"]
        return {entry: base64.b64decode(value) for entry, value in data.items()}

    def card(self, pod: Any) -> cards.Card:
        """Return the card of a pod, which must be that of its key."""
        files = self.mounted(pod)
        card = cards.read(files[cards.CARD_FILE].decode())
        site, job = (pod["metadata"]["labels"][label] for label in (names.SITE_LABEL, names.UID_LABEL))
        assert cards.unsigned(site, job, files[cards.KEY_FILE]) == cards.Card(card.site, card.job, card.key)
        return card
