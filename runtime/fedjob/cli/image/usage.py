"""What a job and the sites' policies need to run a new image.  PURE"""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Sequence
from posixpath import normpath
from typing import Any

import yaml

from ...api import FederatedJob
from ...api.v1alpha1.policy import DEFAULT_WORKFLOWS
from ...api.v1alpha1.workflows.custom import file_of
from .install import APP


def trainer_fields(job: FederatedJob, image: str, files: Collection[str]) -> dict[str, Any]:
    """Return the fields of spec.trainer to set. files: those in the image."""
    trainer = job.spec.trainer
    if not _has_inline_code(job):
        return {"image": image}
    # Such a job starts in the folder of its own files, where relative paths miss the image's.
    in_image = [word for word in trainer.command if normpath(word) in files and normpath(word) not in trainer.files]
    command = [str(APP / word) if word in in_image else word for word in trainer.command]
    return {"image": image, "command": command} if in_image else {"image": image}


def rule(
    job: FederatedJob, trainer: dict[str, Any], namespace: str, earlier: Sequence[FederatedJob] = ()
) -> dict[str, Any]:
    """Return the narrowest rule of a SitePolicy that matches the job with these fields of spec.trainer.

    earlier: the steps of its study before it, which the rule matches too.
    """
    specs = [each.spec for each in (*earlier, job)]
    programs = [*(each.spec.trainer.command for each in earlier), trainer.get("command", job.spec.trainer.command)]
    variables = [variable for spec in specs for variable in spec.trainer.env]
    workflows = list(dict.fromkeys(spec.workflow.type for spec in specs))
    repository, _, digest = trainer["image"].partition("@")
    commands = dict.fromkeys(
        (*program, *site.args) for program, spec in zip(programs, specs, strict=True) for site in spec.sites
    )
    sources = [variable.value_from for variable in variables if variable.value_from]
    fields = {
        "name": f"{job.metadata.name[:54].replace('.', '-')}-{digest[7:15]}",  # unique, also beside an earlier build's
        "from": {"namespaces": [namespace]} if namespace else None,
        "images": [{"repository": repository, "digests": [digest]}],
        "commands": [list(command) for command in commands],
        "inlineCode": "Allow" if any(map(_has_inline_code, (*earlier, job))) else None,
        "workflows": None if set(workflows) <= set(DEFAULT_WORKFLOWS) else workflows,
        "env": list(dict.fromkeys(variable.name for variable in variables)),
        "secrets": sorted({source.secret_key_ref.name for source in sources if source.secret_key_ref}),
        "configMaps": sorted({source.config_map_key_ref.name for source in sources if source.config_map_key_ref}),
    }
    return {name: value for name, value in fields.items() if value} | {
        "data": sorted({site.data for spec in specs for site in spec.sites if site.data})
    }


def submit_options(job: FederatedJob, trainer: dict[str, Any], siblings: Sequence[str] = ()) -> list[str]:
    """Return the options with which `submit` runs the unchanged job file with the image.

    siblings: the files that a custom workflow imports, which its server needs too.
    """
    values = {name: value if isinstance(value, str) else json.dumps(value) for name, value in trainer.items()}
    options = [word for name, value in values.items() for word in ("--set", f"trainer.{name}={value}")]
    workflow_file = file_of(job.spec.workflow)
    if workflow_file and workflow_file not in job.spec.trainer.files:
        return [*options, *(word for file in (workflow_file, *siblings) for word in ("--files", file))]
    return options


def text(path: str, trainer: dict[str, Any], policy_rule: dict[str, Any], submit: Sequence[str]) -> str:
    """Return the instructions for people."""
    return (
        f"{trainer['image']}\n\n"
        f"Add this rule to the policy of each site (spec.rules, or policy.rules of its chart):\n\n{_yaml([policy_rule])}\n"
        f"Set in {path}:\n\n{_yaml({'spec': {'trainer': trainer}})}\n"
        f"Or leave the file as it is, and run:\n\n{shlex.join(submit)}\n"
    )


def _has_inline_code(job: FederatedJob) -> bool:
    return bool(job.spec.trainer.files or file_of(job.spec.workflow))


class _Dumper(yaml.SafeDumper):
    """Writes lists of words on one line, and every word in quotes: YAML 1.1 and 1.2 disagree on 1e-3, y and 0o7."""

    def represent_list(self, data: Any) -> yaml.SequenceNode:
        node = super().represent_list(data)
        if all(isinstance(item, yaml.ScalarNode) for item in node.value):
            node.flow_style = True
            for item in node.value:
                item.style = '"'
        return node


_Dumper.add_representer(list, _Dumper.represent_list)


def _yaml(document: object) -> str:
    return yaml.dump(document, Dumper=_Dumper, sort_keys=False, width=10_000)
