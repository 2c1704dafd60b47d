"""The steps of `fedjob new`, and what it prints."""

from __future__ import annotations

import difflib
import os
import re
import shlex
import shutil
import sys
from importlib import metadata
from importlib.util import find_spec
from pathlib import Path

from ...base.files import expand_home
from ...errors import ConfigError
from ...jobfile.job_folder import files_text
from ..image.text_files import decoded
from .catalog import FOLDER, TEMPLATES
from .naming import job_name
from .project import Project

_GITIGNORE = Path(".gitignore")
# A line that names a package for every platform; options, paths and markers are pip's to judge.
_PACKAGE = re.compile(r"^([A-Za-z0-9][\w.-]*)[ \t]*(?:[\[<>=!~][^;\n#]*)?(?:#.*)?$", re.MULTILINE)


def listing() -> str:
    """Return the built-in templates, one a line."""
    width = max(map(len, TEMPLATES))
    return "\n".join(f"{name:{width}}  {template.summary}" for name, template in TEMPLATES.items())


def create(name: str, template: str) -> str:
    """Create a project in the folder `name`, and return what to tell the user. Raises ConfigError or JobFileError."""
    if not name.strip() or not name.isprintable():
        raise ConfigError(f"NAME is {name!r}, expected the name of a folder, such as my-project")
    try:
        target = Path(os.path.realpath(expand_home(name)))
        job = job_name(Path(os.path.normpath(expand_home(name).absolute())).name)
        if not job:
            raise ConfigError(f"{name}: the job is named after its folder; use a name with letters from a to z")
        _check_target(name, target)
        project = Project()
        for folder in _folders(template):
            project.add(folder, target)
        if os.path.lexists(target / _GITIGNORE):  # as in a fresh clone
            project.leave_out(_GITIGNORE)
        job_file = project.name_job(job)
        if job_file is None:
            raise ConfigError(f"--template {template}: no job file in this folder, expected one such as job.yaml")
        project.write(target)
    except OSError as e:
        raise ConfigError(f"{e.filename or name}: {e.strerror}; nothing was created") from None
    files = [str(path) for path in (*project.sources, *project.links) if not (target / path).is_dir()]
    lines = [f"created the job {job} in {name}, from the template {template}: {files_text(files)}"]
    if project.left_out:
        lines.append(f"not copied: {files_text(project.left_out)}")
    return "\n".join([*lines, "", "Next:", *(f"  {step}" for step in _next_steps(name, target, job_file))])


def _check_target(name: str, target: Path) -> None:
    """Refuse a file, and a folder in use unless the user is in it. Hidden entries, such as .git, do not count."""
    if target.exists() and not target.is_dir():
        raise ConfigError(f"{name}: a file of this name exists; choose another name")
    if target.exists() and not target.samefile(".") and any(not each.name.startswith(".") for each in target.iterdir()):
        here = "" if (target / "job.yaml").exists() else ", or run `fedjob new .` in it"
        raise ConfigError(f"{name}: this folder is not empty; choose another name{here}")


def _folders(template: str) -> list[Path]:
    if template in TEMPLATES:
        return [FOLDER / each for each in (template, "common", TEMPLATES[template].family) if each]
    if template and expand_home(template).is_dir():
        return [expand_home(template).resolve()]
    similar = difflib.get_close_matches(template.lower(), TEMPLATES, n=1)
    hint = f"; did you mean {similar[0]}?" if similar else ""
    raise ConfigError(f"--template is {template!r}, expected a folder or one of {', '.join(TEMPLATES)}{hint}")


def _next_steps(name: str, target: Path, job_file: Path) -> list[str]:
    folder = str(expand_home(name))
    steps = [] if target.samefile(".") else [f"cd {shlex.quote(f'./{folder}' if folder[0] == '-' else folder)}"]
    if missing := _missing(target / "requirements.txt"):
        steps.append(f"{_installer()} -r requirements.txt  # for {', '.join(missing)}")
    return [*steps, f"fedjob run {shlex.quote(str(job_file))}"]


def _missing(requirements: Path) -> list[str]:
    try:
        names = _PACKAGE.findall(decoded(requirements))
    except ConfigError:  # a template needs no such file
        return []
    return [name for name in names if next(iter(metadata.distributions(name=name)), None) is None]


def _installer() -> str:
    """Return the command that installs for this interpreter, which runs the scripts. With pipx or uv it is not pip."""
    pip, python = shutil.which("pip"), shlex.quote(sys.executable)
    if pip and Path(pip).parent == Path(sys.executable).parent:
        return "pip install"
    return f"{python} -m pip install" if find_spec("pip") else f"uv pip install --python {python}"
