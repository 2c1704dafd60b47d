"""The console's HTTP server. A request reaches a page only through the checks of `ConsoleServer._visit`."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import ssl
import time
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Any, Final
from urllib.parse import parse_qsl

from aiohttp import web

from fedjob.api import limits
from fedjob_operator import connections

from .login import Login, is_same
from .problems import Problem, not_found
from .rendering import read_static_files, render
from .sessions import Person, Session, Sessions

log = logging.getLogger(__name__)

_OWN_FILES: Final = "script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'"
_HEADERS: Final = {
    "Content-Security-Policy": (
        f"default-src 'none'; {_OWN_FILES}; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",  # with no-referrer, forms would not name their origin
    "X-Content-Type-Options": "nosniff",
    "Server": "fedjob",
}
_REFRESH_HEADER: Final = "X-Fedjob-Refresh"  # of refresh.js
_MOST_FORM_FIELDS: Final = 16


@dataclass(frozen=True)
class Visit:
    """A request of a logged-in person. form: its fields, if it is a POST."""

    console: ConsoleServer
    request: web.Request
    session: Session
    form: Mapping[str, str]

    @property
    def person(self) -> Person:
        """The person."""
        return self.session.proof.person

    @property
    def is_refresh(self) -> bool:
        """Whether an open page asks for its live parts."""
        return _REFRESH_HEADER in self.request.headers

    def show(self, template: str, status: int = 200, **values: Any) -> web.Response:
        """Return a page."""
        return self.console.show(template, status, self.request, self.session, values)

    def redirect(self, path: str) -> web.Response:
        """Send the browser to a page of the console."""
        return _redirect(self.console.login.base + path)

    async def download(self, name: str, pieces: Iterable[str]) -> web.StreamResponse:
        """Send a file that a browser saves, and never displays at the console's origin. name: needs no quoting."""
        headers = {
            "Content-Type": "application/octet-stream",
            "Content-Disposition": f'attachment; filename="{name}"',
            "Content-Security-Policy": "default-src 'none'; sandbox",
        }
        response = web.StreamResponse(headers=headers)
        await response.prepare(self.request)
        for piece in pieces:
            await response.write(piece.encode())
        return response


Handler = Callable[[Visit], Awaitable[web.StreamResponse]]


@dataclass(frozen=True)
class Route:
    """path: relative to the start page, in aiohttp's syntax. tab: its name in the navigation, if it has one."""

    method: str
    path: str
    handler: Handler
    tab: str = ""


@dataclass
class ConsoleServer:
    """title: at the top of each page. explain: turns an expected error of a store into a problem, else returns None."""

    login: Login
    title: str
    routes: Sequence[Route]
    explain: Callable[[Exception], Awaitable[Problem | None]]
    _sessions: Sessions = field(default_factory=Sessions)

    async def listen(self, address: str | None, port: int, tls: ssl.SSLContext | None = None) -> int:
        """Serve until the event loop ends, and return the port. address: None for all. Raises OSError."""
        application = web.Application(client_max_size=limits.CONSOLE_FORM.value)
        application.on_response_prepare.append(_add_headers)
        base, add = self.login.base, application.router.add_route
        routes = [*self.routes, Route("GET", "", self._start), Route("POST", "logout", self._log_out)]
        for route in routes:
            add(route.method, base + route.path, partial(self._answer, partial(self._visit, route.handler)))
        add("GET", f"{base}login", partial(self._answer, self._log_in))
        add("GET", "/healthz", _report_health)
        for prefix in {"/", base}:  # a stranger's error page must not name the base, which may be secret
            add("GET", prefix + "static/{name}", partial(self._answer, _send_static_file))
        add("*", "/{path:.*}", partial(self._answer, self._answer_unknown))
        return await connections.serve(
            application,
            address,
            port,
            limits.OPEN_CONNECTIONS.value,
            tls,
            most_headers=limits.CONSOLE_HEADERS.value,
            most_header_bytes=limits.CONSOLE_HEADER.value,
        )

    def show(
        self, template: str, status: int, request: web.Request, session: Session | None, values: Mapping[str, Any]
    ) -> web.Response:
        """Return a page in the console's frame."""
        base = self.login.base if request.path.startswith(self.login.base) else "/"
        frame = {
            "base": base,
            "path": request.path.removeprefix(base),
            "console_title": self.title if session else "",
            "tabs": [(route.tab, route.path) for route in self.routes if route.tab and session],
            "person": session.proof.person if session else None,
            "form_token": session.form_token if session else "",
            "is_refresh": _REFRESH_HEADER in request.headers,
        }
        return web.Response(status=status, text=render(template, {**frame, **values}), content_type="text/html")

    async def _answer(
        self, respond: Callable[[web.Request], Awaitable[web.StreamResponse]], request: web.Request
    ) -> web.StreamResponse:
        """Return a response, or the page of its problem."""
        try:
            self.login.find_origin(request)
            return await respond(request)
        except Problem as e:
            problem = e
        except ConnectionError:
            raise
        except Exception as e:
            problem = await self.explain(e) or _describe_fault()
            if problem.status == 500:
                log.exception("unexpected error in a page")
        session = self._sessions.find(request.cookies.get(self.login.cookie_name, ""))
        return self.show("problem", problem.status, request, session, {"problem": problem})

    async def _visit(self, handler: Handler, request: web.Request) -> web.StreamResponse:
        session = await self._find_session(request)
        if session is None:
            if request.method == "GET" and _REFRESH_HEADER not in request.headers:
                return await self.login.begin(request)
            advice = "Nothing was changed. Log in again, and repeat what you wanted to do."
            page = request.path.removeprefix(self.login.base)  # a form is sent to the path of its page
            raise Problem(401, "Your login has ended", advice, link=("Log in again", "" if page == "logout" else page))
        connections.admitted(request, f"person {session.proof.subject}")
        if not session.requests.take():
            raise Problem(429, "Too many requests", "Close some of the console's tabs, and try again in a moment.")
        form = await self._read_form(request, session) if request.method == "POST" else {}
        return await handler(Visit(self, request, session, form))

    async def _find_session(self, request: web.Request) -> Session | None:
        """Return the session of a request if its proof holds now."""
        session = self._sessions.find(request.cookies.get(self.login.cookie_name, ""))
        is_logout = request.path == f"{self.login.base}logout"  # which must work while the provider is down
        if session is not None and time.time() >= session.proof.expires and not is_logout:
            await asyncio.shield(self._renew(session))  # a closed tab must not lose the next refresh token
            return self._sessions.find(session.key)
        return session

    async def _renew(self, session: Session) -> None:
        async with session.renewal:
            if time.time() < session.proof.expires:
                return
            proof = await self.login.renew(session.proof)
            if proof is None:
                self._sessions.end(session)
            else:
                session.proof = proof

    async def _read_form(self, request: web.Request, session: Session) -> dict[str, str]:
        """Return the fields of a form that has come from a page of the same login."""
        form: dict[str, str] = {}
        with contextlib.suppress(web.HTTPRequestEntityTooLarge, web.RequestPayloadError, ValueError, TimeoutError):
            async with asyncio.timeout(limits.HTTP_START.value):
                text = (await request.read()).decode()
            form = dict(parse_qsl(text, max_num_fields=_MOST_FORM_FIELDS))
        origin = self.login.find_origin(request)
        if request.headers.get("Origin", origin) != origin or not is_same(form.get("token"), session.form_token):
            advice = "Nothing was changed. Open the page again from the console's start page, and repeat your decision."
            raise Problem(403, "This form is not from a current page of the console", advice)
        return form

    async def _log_in(self, request: web.Request) -> web.Response:
        try:
            proof, path = await self.login.finish(request)
        except Problem as e:
            if e.status in (400, 401) and await self._find_session(request):  # a link that is opened again
                return _redirect(self.login.base)
            raise
        session = self._sessions.begin(proof)
        response = _redirect(path)
        secure = self.login.is_secure
        response.set_cookie(
            self.login.cookie_name, session.key, path=self.login.base, secure=secure, httponly=True, samesite="Lax"
        )
        return response

    async def _log_out(self, visit: Visit) -> web.Response:
        self._sessions.end(visit.session)
        return self.show("problem", 200, visit.request, None, {"problem": self.login.describe_logout()})

    async def _start(self, visit: Visit) -> web.Response:
        return visit.redirect(next(route.path for route in self.routes if route.tab))

    async def _answer_unknown(self, request: web.Request) -> web.Response:
        if f"{request.path}/" == self.login.base:
            return _redirect(self.login.base)
        if request.path.startswith(self.login.base):
            raise not_found()
        advice = "Open the whole link that the console has printed, or that its administrator has sent you."
        raise Problem(404, "This address is incomplete", advice, link=None)


def _redirect(path: str) -> web.Response:
    return web.Response(status=303, headers={"Location": path})


def _describe_fault() -> Problem:
    advice = "Reload the page. If it fails again, tell the console's administrator; its log has the cause."
    return Problem(500, "The console cannot show this page", advice)


async def _add_headers(_: web.Request, response: web.StreamResponse) -> None:
    response.headers.pop("Server", None)
    for name, value in _HEADERS.items():
        response.headers.setdefault(name, value)


async def _report_health(_: web.Request) -> web.Response:
    return web.Response(text="ok")


async def _send_static_file(request: web.Request) -> web.Response:
    found = read_static_files().get(request.match_info["name"])
    if found is None:
        raise not_found()
    content_type, text = found
    return web.Response(text=text, content_type=content_type, headers={"Cache-Control": "max-age=86400"})
