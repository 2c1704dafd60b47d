"""`fedjob sign`: add tokens to a job, by which its sites verify who asks."""

from __future__ import annotations

import codecs
import getpass
import json
import os
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ..api import FederatedJob
from ..base.terminal import emit, say, secret
from ..jobfile import JobFileError, validate
from ..jobfile.load import dumped
from .cluster.commands import Files, Include, read_pinned
from .cluster.runner import refuse
from .options import Overrides

if TYPE_CHECKING:
    from ..cluster.control.manifest import Source
    from ..trust.policy.signing import SigningKey

EXIT_CODES = "Exit codes: 0 success, 2 invalid job file, key, token or option, 130 interrupted."
_MOST_BYTES = 65_536  # of a file with a key or a token


def _option(metavar: str, text: str, *names: str) -> Any:
    return typer.Option(*names, metavar=metavar, help=text, show_default=False)


def sign(
    job: Annotated[Path | None, typer.Argument(metavar="[FILE]", help="Job file.", show_default=False)] = None,
    key: Annotated[Path | None, _option("PATH", "Private key to sign with, in PEM or OpenSSH format.")] = None,
    new_key: Annotated[bool, typer.Option("--new-key", help="Create the file of --key.")] = False,
    nonce: Annotated[bool, typer.Option("--nonce", help="Print each site's nonce, for its own provider.")] = False,
    token: Annotated[list[str] | None, _option("SITE=PATH", "File with a site's ID token. Repeatable.")] = None,
    site: Annotated[list[str] | None, _option("NAME", "Site of --key or --nonce. Repeatable. Default: all.")] = None,
    namespace: Annotated[
        str | None, _option("NAME", "Namespace. Default: the job file's.", "--namespace", "-n")
    ] = None,
    image: Annotated[str | None, _option("IMAGE", "Image of the script. Default: the job file's.")] = None,
    subject: Annotated[str | None, _option("NAME", "Your name in the token. Default: your login name.")] = None,
    audience: Annotated[str, typer.Option(help="Audience of the token, as in the site's policy.")] = "fedjob",
    hours: Annotated[int, typer.Option(min=1, max=720, help="Time within which the job must reach its sites.")] = 24,
    overrides: Overrides = None,
    files: Files = None,
    include: Include = None,
) -> None:
    """Print a job and its code as one YAML file, with tokens that prove the submitter's identity to sites.

    A token holds for one job name, namespace, site and image. Submit the printed file as it is.

    Create a key, and print what sites add to their policy: `fedjob sign --key ~/me.pem --new-key`

    Example: `fedjob sign job.yaml --key ~/me.pem -n team-a > signed.yaml`, then `fedjob submit signed.yaml`

    With a site's OpenID Connect provider: `fedjob sign job.yaml -n team-a --nonce`, log in with that nonce, then
    `fedjob sign job.yaml -n team-a --token hospital-a=id-token.txt > signed.yaml`
    """
    from ..trust.policy import signing

    _check_options(job, key, new_key=new_key, nonce=nonce, tokens=bool(token))
    if job is None:
        assert key is not None
        emit(_policy_entry(_created(key) if new_key else _key(key), audience))
        return
    documents = [_pinned(source, namespace, image) for source in read_pinned(job, files, include, overrides, image)]
    if len(documents) > 1 and (nonce or token):
        refuse(f"{job}: a token holds for one job; sign each job that `fedjob manifest` prints by itself, or use --key")
    jobs = [_validated(document, job) for document in documents]
    sent = {(job.parent / name).resolve() for each in jobs for name in each.spec.trainer.files}
    if key is not None and _expanded(key).resolve() in sent:
        refuse(f"--key {key}: would be sent with the job; keep it outside the job's folder")
    chosen = _sites(jobs, site or [], "--site")
    if nonce:
        emit("".join(f"{name} {signing.nonce(jobs[0], name)}\n" for name in chosen))
        return
    signing_key = _key(key) if key is not None else None
    for document, unsigned in zip(documents, jobs, strict=True):
        nonces = {each.name: signing.nonce(unsigned, each.name) for each in unsigned.spec.sites if each.name in chosen}
        made = _signed(signing_key, nonces, subject, audience, hours) if signing_key else {}
        made |= _given(unsigned, token or [])
        for entry in document["spec"]["sites"]:
            entry |= {"token": made[entry["name"]]} if entry["name"] in made else {}
        if wrong := list(signing.misfits(_validated(document, job))):
            refuse("\n".join(f"{job}: {line}" for line in wrong))
    emit("---\n".join(map(dumped, documents)))


def _check_options(job: Path | None, key: Path | None, *, new_key: bool, nonce: bool, tokens: bool) -> None:
    if new_key and (job is not None or key is None):
        refuse("--new-key: use it with --key PATH and without a job file")
    if job is None and (key is None or nonce or tokens):
        refuse("missing the job file; to create a key, use: fedjob sign --key PATH --new-key")
    if nonce == (key is not None or tokens):
        refuse("expected --key or --token to sign the job, or else --nonce")


def _pinned(source: Source, namespace: str | None, image: str | None) -> dict[str, Any]:
    """Return the job as it will be submitted, with nothing left for `submit` or the hub to fill in."""
    from ..cluster.control.manifest import addressed
    from ..cluster.errors import JobRejected

    job = source.path
    try:
        document = addressed(source, namespace, "")
    except JobRejected as e:
        refuse(str(e))
    if not document["metadata"]["namespace"]:
        refuse(f"{job}: metadata.namespace: missing, and a token holds for one namespace; set it, or use -n")
    trainer = document["spec"]["trainer"]
    trainer["image"] = image or trainer.get("image")
    if not trainer["image"]:
        refuse(f"{job}: spec.trainer.image: missing, so the hub could choose what runs; set it, or use --image")
    if "@sha256:" not in trainer["image"]:
        say(f"{job}: image {trainer['image']} is a tag; anyone who can push it can change what you sign", err=True)
    return document


def _validated(document: Mapping[str, Any], job: Path) -> FederatedJob:
    try:
        return validate(document, str(job))
    except JobFileError as e:
        refuse(str(e))


def _sites(jobs: Sequence[FederatedJob], asked: Sequence[str], option: str) -> Sequence[str]:
    known = list(dict.fromkeys(site.name for job in jobs for site in job.spec.sites))
    if unknown := [name for name in asked if name not in known]:
        refuse(f"{option} {unknown[0]}: the job has no such site, expected one of {', '.join(known)}")
    return asked or known


def _signed(
    key: SigningKey, nonces: Mapping[str, str], subject: str | None, audience: str, hours: int
) -> dict[str, str]:
    try:
        subject = subject or getpass.getuser()
    except KeyError, OSError:  # a user without an entry in /etc/passwd, as in containers
        refuse("cannot find your login name; use --subject")
    now = int(time.time())
    claims = {"sub": subject, "aud": audience, "iat": now, "exp": now + 3600 * hours}
    return {site: key.token({**claims, "nonce": nonce}) for site, nonce in nonces.items()}


def _given(job: FederatedJob, pairs: Sequence[str]) -> dict[str, str]:
    found = {}
    for pair in pairs:
        site, _, path = pair.partition("=")
        # Never echo what may be the token itself.
        if not path or (path.startswith("eyJ") and path.count(".") == 2):
            refuse("--token: expected SITE=PATH, with the path of a file that holds the token")
        _sites([job], [site], "--token")
        found[site] = token_in(_read(Path(path), "--token"))
    return found


def token_in(data: bytes) -> str:
    """Return the token in a file: by itself, or in the JSON of a provider's token endpoint."""
    wide = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))  # from `>` in Windows PowerShell
    text = data.decode("utf-16" if wide else "utf-8-sig", "replace")
    try:
        found = json.loads(text)
    except ValueError, RecursionError:
        return "".join(text.split())
    return str(found.get("id_token") or found.get("access_token") if isinstance(found, dict) else found)


def _expanded(path: Path) -> Path:
    """Expand `~`, which a shell does not expand in `--token a=~/token`."""
    return path.expanduser() if path.parts[:1] == ("~",) else path


def _read(path: Path, option: str) -> bytes:
    try:
        with _expanded(path).open("rb") as file:
            data = file.read(_MOST_BYTES + 1)
    except OSError as e:
        refuse(f"{option} {path}: {e.strerror}")
    if len(data) > _MOST_BYTES:
        refuse(f"{option} {path}: larger than {_MOST_BYTES} bytes")
    return data


def _key(path: Path) -> SigningKey:
    from ..trust.policy.signing import EncryptedKey, read_key

    data = _read(path, "--key")
    try:
        try:
            return read_key(data)
        except EncryptedKey:
            if not sys.stdin.isatty():
                raise
            return read_key(data, secret("Passphrase").encode())
    except ValueError as e:
        refuse(f"--key {path}: {e}")


def _created(path: Path) -> SigningKey:
    from ..base.files import sync_file
    from ..trust.policy.signing import new_key, read_key

    data = new_key()
    try:
        made = os.open(_expanded(path), os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        with os.fdopen(made, "wb") as file:
            file.write(data)
        sync_file(_expanded(path))
    except FileExistsError:
        refuse(f"--key {path}: exists already; to print its public key, leave out --new-key")
    except OSError as e:
        refuse(f"--key {path}: {e.strerror}")
    say(f"created {path}; keep it secret, and send the following to each site's administrator", err=True)
    return read_key(data)


def _policy_entry(key: SigningKey, audience: str) -> str:
    """Return the entry of a SitePolicy's spec.issuers for a key."""
    name = f"key-{key.jwk['kid'].encode().hex()[:8]}"
    entry = {"name": name, "issuer": key.issuer, "audience": audience, "jwks": json.dumps({"keys": [key.jwk]}) + "\n"}
    return dumped({"issuers": [entry]})
