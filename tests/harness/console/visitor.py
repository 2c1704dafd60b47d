"""A browser without JavaScript: cookies, redirects and forms, for the tests of the console that CI runs."""

from __future__ import annotations

import contextlib
import subprocess
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import urljoin, urlsplit

import requests

from harness.patience import SCALE

SECONDS = 60 * SCALE


class Page(HTMLParser):
    """A response. forms: their hidden fields, with `action`. elements: tag and attributes of each."""

    def __init__(self, response: requests.Response) -> None:
        super().__init__()
        self.response, self.url, self.status = response, response.url, response.status_code
        self.elements: list[tuple[str, dict[str, str]]] = []
        self.forms: list[dict[str, str]] = []
        self._texts: list[str] = []
        self.feed(response.text)
        self.text = " ".join("".join(self._texts).split())

    def handle_starttag(self, tag, attrs):
        """Note an element."""
        attributes = dict(attrs)
        self.elements.append((tag, attributes))
        if tag == "form":
            self.forms.append({"action": attributes.get("action", "")})
        elif tag == "input" and attributes.get("type") == "hidden":
            self.forms[-1][attributes["name"]] = attributes["value"]

    def handle_data(self, data):
        """Note a text."""
        self._texts.append(data)

    def find_form(self, decision: str) -> dict[str, str]:
        """Return the form that records a decision."""
        [form] = [each for each in self.forms if each.get("decision") == decision]
        return form

    def list_links(self) -> list[str]:
        """Return the absolute targets of all links."""
        return [urljoin(self.url, attributes["href"]) for tag, attributes in self.elements if tag == "a"]


@dataclass
class Visitor:
    """base: the URL of the start page. ca: trusted for HTTPS."""

    base: str
    ca: Path | None = None
    session: requests.Session = field(default_factory=requests.Session)

    def __post_init__(self) -> None:
        self.session.trust_env = False
        self.session.verify = str(self.ca) if self.ca else True

    def get(self, path: str = "", **options) -> Page:
        """Open a page, and follow redirects."""
        return Page(self.session.get(urljoin(self.base, path), timeout=SECONDS, **options))

    def submit(self, form: dict[str, str], *, origin: str = "", **fields: str | None) -> Page:
        """Send a form, with other fields; None leaves one out."""
        data = {name: value for name, value in {**form, **fields}.items() if name != "action"}
        headers = {"Origin": origin or "{0.scheme}://{0.netloc}".format(urlsplit(self.base))}
        return Page(self.session.post(urljoin(self.base, form["action"]), data, headers=headers, timeout=SECONDS))


@contextlib.contextmanager
def started(command: Sequence[str | Path], **options) -> Iterator[subprocess.Popen[str]]:
    """Run a console inside the block."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@contextlib.contextmanager
def on_loopback(command: Sequence[str | Path]) -> Iterator[tuple[Visitor, str]]:
    """Run `fedjob console` or `fedjob-site console`. Yield a visitor that is not logged in yet, and the link."""
    with started(command) as process:
        link = process.stdout.readline().strip()
        assert link.startswith("http://127.0.0.1:"), process.wait()
        yield Visitor(link.partition("login?")[0]), link


def is_listening(visitor: Visitor) -> bool:
    """Return whether a console answers."""
    try:
        return visitor.get("/healthz").status == 200
    except requests.ConnectionError:
        return False
