"""`fedjob-site join` and `fedjob-site apply`. Neither changes a site until all checks have passed."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Final, NoReturn

from fedjob import __version__
from fedjob.base.files import atomic_write, exists
from fedjob.base.terminal import say
from fedjob.errors import ConfigError, IdentityError
from fedjob.jobfile import resources
from fedjob.jobfile.load import text_of
from fedjob.trust.security import certificates, join_code
from fedjob.trust.security.join_code import JoinCode
from fedjob_operator import names
from fedjob_operator.resources import link
from fedjob_operator.site_link import registration
from fedjob_operator.site_link.client import HubClient, HubError
from fedjob_operator.site_link.registration import Registration

from .. import config as configuration
from .. import site_policy, systemd
from ..config import Config
from ..engines.engine import EngineError
from ..engines.programs import call
from ..home import NAMESPACE, Home
from ..launcher import data_folders, relay
from ..service import refuse_root
from ..store.database import Database
from ..trial import Finding
from . import console, first_settings, loading, rehearsal
from .approvals import find_account, write_command

_EXIT_FAILED: Final = 1
_CONFIRM_SECONDS: Final = 30.0
_CODE_START: Final = "fedjob1."
_LINGER_FOLDER: Final = Path("/var/lib/systemd/linger")
_NO_ROUTE: Final = ("HubUnreachable", "ProxyRefused")


def join(
    home: Home,
    given_code: str,
    policy: Path | None,
    queue_seconds: float,
    *,
    datasets: Sequence[str] = (),
    archive: Path | None = None,
    starts: bool = False,
) -> int:
    """Join a hub, and return the exit code. datasets: as NAME=DIR, instead of a policy. archive: an image to load."""
    refuse_root()
    code_text = _read_code(given_code)
    code = join_code.read(code_text)
    image = loading.identify(archive) if archive else None
    text, config = _draft_settings(home, policy, datasets, image) if datasets else _find_settings(home, policy)
    home.create()
    findings = _run_checks(text, config, home, queue_seconds)
    if any(finding.is_fatal for finding in findings):
        return _EXIT_FAILED

    with contextlib.closing(Database(home.database_file)) as database:
        try:
            key = asyncio.run(_ask_to_join(database, code, config))
        except HubError as e:
            say(f"error: {e}", err=True)
            hint = "; if the machine needs a proxy to reach the hub, set proxy.url" if e.reason in _NO_ROUTE else ""
            say(f"nothing was changed{hint}", err=True)
            return _EXIT_FAILED
        if image is not None:
            loading.store(home, config, image)
        is_running = home.has_service()
        _store_settings(home, database, text, config, code_text)

    if is_running:
        _report_confirmation(home)
    if datasets:
        say(f"wrote {home.config_file}; every job waits for your approval")
    steps = [] if is_running or starts else [_describe_start(home)]
    _print_steps(home, code.site, key, findings, policy or home.config_file, steps)
    if starts and not is_running:
        start_service(home)
    return 0


def start_service(home: Home) -> None:
    """Start the service, now and at each boot; without systemd, become the service. Raises EngineError."""
    if not systemd.is_running():
        say("\nThis machine has no systemd, so the service runs here until you press Ctrl-C.")
        say(f"To start it again: {write_command(home, 'run')}")
        run_service(home)
    command = ("systemctl", "--user", "enable", "--now", systemd.name_unit(home))
    try:
        asyncio.run(call(*command, seconds=systemd.START_SECONDS))
    except EngineError as e:
        remedy = f"log in with ssh or `machinectl shell`, and run: {' '.join(command)}"
        raise EngineError(f"the settings are stored, but the service has not started: {e}; {remedy}") from e
    say("\nThe service is running.")
    if not _enable_lingering():
        say(f"warning: it ends when you log out; run: sudo loginctl enable-linger {find_account()}", err=True)


def run_service(home: Home) -> NoReturn:
    """Replace this process with the service."""
    sys.stdout.flush()
    os.execv(sys.executable, [sys.executable, "-P", "-m", "fedjob_site.service", str(home.path)])


def _print_steps(
    home: Home, site: str, key: str, findings: Sequence[Finding], policy: Path, first_steps: Sequence[str]
) -> None:
    steps = list(first_steps)
    if key:
        steps.append(
            f"Send this line to the hub's administrator, through a different channel than the join code:\n  {key}"
        )
    steps.append(f"Check the connection:\n  {write_command(home, 'status')}")
    if all(finding.has_passed for finding in findings):
        say(f"\nThis machine is ready to be the site {site}.")
    else:
        say(f"\nThis machine has asked to join as {site}, but has not passed the whole trial.")
        steps.insert(
            0, f"Resolve the warnings above, and repeat the trial:\n  {write_command(home, 'apply', str(policy))}"
        )
    say("\n".join(f"{number}. {step}" for number, step in enumerate(steps, 1)))


def apply(home: Home, policy: Path, queue_seconds: float) -> int:
    """Put new settings in force, and return the exit code."""
    with contextlib.closing(home.open_database()) as database:
        text, config = _read_settings(policy, home)
        if not _passes_checks(text, config, home, queue_seconds):
            return _EXIT_FAILED
        is_running = home.has_service()
        _store_settings(home, database, text, config)
    if is_running:
        _report_confirmation(home)
    else:
        say("stored the settings; they apply once the service runs")
    return 0


def _report_confirmation(home: Home) -> None:
    if _await_confirmation(home):
        say("the settings are in force")
    else:
        check = write_command(home, "status")
        say(f"warning: the settings are stored, but the service has not read them yet; run: {check}", err=True)


def _await_confirmation(home: Home) -> bool:
    """Wait until the service has started over, so that no job that arrives afterwards meets the old policy."""
    deadline = time.monotonic() + _CONFIRM_SECONDS
    while not home.has_confirmed_settings():
        if time.monotonic() > deadline:
            return False
        time.sleep(0.1)
    return True


def _read_code(given: str) -> str:
    if given == "-":
        return sys.stdin.read()
    if given.lstrip().startswith(_CODE_START):
        return given
    if not os.path.lexists(given):  # not repeated, as it may be most of a code
        raise IdentityError(f"CODE: neither a file nor a join code, which starts with {_CODE_START}")
    return text_of(given)


def _find_settings(home: Home, policy: Path | None) -> tuple[str, Config]:
    if policy is None and not exists(home.config_file):
        raise ConfigError(
            "--policy: missing; name a file with at least the line `engine: Podman`, or use --data and --load"
        )
    return _read_settings(policy or home.config_file, home)


def _draft_settings(
    home: Home, policy: Path | None, datasets: Sequence[str], image: loading.ArchivedImage | None
) -> tuple[str, Config]:
    if policy is not None:
        raise ConfigError(f"--data: not allowed with --policy; list the datasets under `data` in {policy}")
    if image is None:
        raise ConfigError("--data: needs --load FILE, the image that jobs may use; for a registry, use --policy")
    text = first_settings.describe(datasets, image.name)
    if exists(home.config_file) and text_of(home.config_file) != text:
        remedy = f"omit --data to keep them, or edit a copy and run: {write_command(home, 'apply', 'site.yaml')}"
        raise ConfigError(f"--data: {home.config_file} has other settings; {remedy}")
    return text, configuration.parse(text, "--data", home.path)


def _read_settings(policy: Path, home: Home) -> tuple[str, Config]:
    text = text_of(policy)
    config = configuration.parse(text, str(policy), home.path)
    if policy.suffix.lower() == ".toml":
        raise ConfigError(f"{policy}: expected YAML or JSON")
    if config.file.console is not None:
        console.check_files(config.file.console)
    for line in resources.unset_policy_fields(text, str(policy)):
        say(f"warning: {line}", err=True)
    if not config.policy.rules:
        say("note: the policy has no rules, so the site connects but runs no job", err=True)
    return text, config


def _passes_checks(text: str, config: Config, home: Home, queue_seconds: float) -> bool:
    return not any(finding.is_fatal for finding in _run_checks(text, config, home, queue_seconds))


def _run_checks(text: str, config: Config, home: Home, queue_seconds: float) -> list[Finding]:
    """Print and return the findings. After a trial without errors, record which datasets have content."""
    findings = rehearsal.check(text, config, home, queue_seconds)
    for finding in sorted(findings, key=lambda finding: finding.is_fatal):
        say(f"{'error' if finding.is_fatal else 'warning'}: {finding.message}", err=True)
    if any(finding.is_fatal for finding in findings):
        say("nothing was changed", err=True)
    elif queue_seconds or config.file.engine != "Slurm":
        empty = {finding.empty_data for finding in findings}
        for name, folder in config.data_folders.items():
            data_folders.record_content(home, folder, has_content=name not in empty)
    return findings


async def _ask_to_join(database: Database, code: JoinCode, config: Config) -> str:
    """Return the command with which the hub approves the site's key, "" if it has. Raises HubError.

    The service repeats this request with the same key, and stores the certificate.
    """
    known = _read_registration(database, names.SITE_SECRET)
    if known is not None and known.code == code.digest:
        return ""
    say(f"contacting the hub at {code.address}", err=True)
    await _check_route(code, config)
    joining = _read_registration(database, names.JOINING_SECRET)
    if joining is None or joining.code != code.digest:
        joining = registration.first(code)
        database.apply(registration.to_secret(joining, NAMESPACE, names.JOINING_SECRET))
    installation = database.get(names.NAMESPACE.name, "", NAMESPACE)
    assert installation is not None
    request = joining.next_request.decode()
    cluster = installation["metadata"]["uid"]
    asked = link.Enrol(site=code.site, secret=code.secret, request=request, cluster=cluster, version=__version__)
    client = HubClient(code.address, code.trust_domain, config.file.proxy.url.rstrip("/"))
    try:
        await client.introduce(link.ENROL, asked, code.ca_bundle, link.Issued)
    except HubError as e:
        if e.reason != "NeedsApproval":
            raise
        return f"fedjob site approve {code.site} {certificates.requested_key_digest(joining.next_request)}"
    finally:
        await client.close()
    return ""


async def _check_route(code: JoinCode, config: Config) -> None:
    """Raise HubError unless a relay could connect. The service's own connection is not bound to hubCIDRs."""
    if blocks := config.file.network_policy.hub_cidrs:
        route = relay.Route(code.address, config.file.proxy.url.rstrip("/"), blocks)
        try:
            (await asyncio.to_thread(relay.dial, route)).close()
        except OSError as e:
            raise HubError("HubUnreachable", f"cannot reach the hub at {code.address}: {e.strerror or e}") from e


def _read_registration(database: Database, name: str) -> Registration | None:
    raw = database.get(names.SECRET.name, NAMESPACE, name)
    return None if raw is None else registration.from_secret(raw)


def _store_settings(home: Home, database: Database, text: str, config: Config, code_text: str = "") -> None:
    if not home.has_service():  # else the service stores it when it starts over, together with the new folders
        site_policy.store(database, config.policy)
    atomic_write(home.config_file, text.encode())
    if code_text:
        atomic_write(home.join_code_file, code_text.encode())
    _update_unit(home, config)


def _update_unit(home: Home, config: Config) -> None:
    has_changed = systemd.write_unit(home, config)
    if not systemd.is_running():
        return
    if inherited := systemd.find_inherited(home, config):
        where = f"{systemd.name_unit_file(home)} still sets {', '.join(inherited)}"
        say(f"note: {where}; to change a variable, add it to `environment` in site.yaml", err=True)
    if has_changed and systemd.ask("systemctl", "--user", "daemon-reload") is None:
        say("note: the unit has changed; run: systemctl --user daemon-reload", err=True)
    if has_changed and home.has_service():
        say(f"note: the unit has changed; run: systemctl --user restart {systemd.name_unit(home)}", err=True)


def _describe_start(home: Home) -> str:
    if not systemd.is_running():
        return f"Start the service. This machine has no systemd, so have its supervisor run:\n  {write_command(home, 'run')}"
    commands = [f"systemctl --user enable --now {systemd.name_unit(home)}"]
    if not _enable_lingering():
        commands.insert(0, f"sudo loginctl enable-linger {find_account()}   # or the service ends when you log out")
    return "Start the service, now and at each boot:" + "".join(f"\n  {command}" for command in commands)


def _enable_lingering() -> bool:
    """Try to let the account's services outlive its logins, and return whether they do."""
    account = find_account()
    if not (_LINGER_FOLDER / account).exists():
        with contextlib.suppress(EngineError):
            asyncio.run(call("loginctl", "--no-ask-password", "enable-linger", account))
    return (_LINGER_FOLDER / account).exists()
