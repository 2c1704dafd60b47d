"""Requests and responses of the API for sites in other clusters: bounded in size and time, errors as `link.Refused`."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError
from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm

from fedjob.api import limits
from fedjob.base.text.sanitize import one_line
from fedjob.errors import IdentityError

from ..ca.keys import UNAVAILABLE
from ..ca.transit import KmsError
from ..kube.cluster import ApiError
from ..kube.lease import LeadershipLost
from ..resources import link
from ..resources.plan import KMS_UNAVAILABLE

log = logging.getLogger(__name__)

NOT_LEADING = "this replica of the hub does not lead; retry"
_MALFORMED = (ValueError, IdentityError, x509.InvalidVersion, UnsupportedAlgorithm)

Call = Callable[[web.Request], Awaitable[link.Message]]


class Refusal(Exception):  # noqa: N818 - what the site gets
    """An answer other than success. status: HTTP status code."""

    def __init__(self, status: int, reason: str, message: str) -> None:
        super().__init__(message)
        self.status, self.reason, self.message = status, reason, message


async def body(request: web.Request, most: int) -> bytes:
    """Return the body of a request of at most `most` bytes. Raises Refusal."""
    text, seconds = bytearray(), limits.BODY_SECONDS.value
    try:
        async with asyncio.timeout(seconds):
            async for piece in request.content.iter_any():
                text += piece
                if max(len(text), request.content_length or 0) > most:
                    raise Refusal(413, "TooLarge", f"a request may have {most} bytes")
    except TimeoutError:
        raise Refusal(408, "TooSlow", f"the request took more than {seconds} s") from None
    except web.RequestPayloadError, HttpProcessingError:
        raise Refusal(400, "Malformed", "the body is not valid HTTP") from None
    return bytes(text)


def parse[M: link.Message](kind: type[M], text: bytes) -> M:
    """Return the message in the body of a request. Raises ValueError."""
    return link.parse(kind, text, limits.REQUEST_VALUES.value)


def answered(call: Call) -> Callable[[web.Request], Awaitable[web.Response]]:
    """Return a handler that responds with the result of a call, or with its error."""

    async def respond(request: web.Request) -> web.Response:
        try:
            return _response(200, await call(request))
        except Refusal as e:
            return _response(e.status, link.Refused(reason=e.reason, message=one_line(e.message, 1024)))
        except _MALFORMED as e:
            return _response(400, link.Refused(reason="Malformed", message=one_line(str(e), 1024)))
        except KmsError:
            return _response(503, link.Refused(reason=KMS_UNAVAILABLE, message=UNAVAILABLE))
        except LeadershipLost:
            return _response(503, link.Refused(reason="NotLeading", message=NOT_LEADING))
        except ApiError as e:
            facts = {"path": request.path, "peer": request.remote, "error": str(e)}
            log.warning("cannot serve a site; it will retry", extra=facts)
            return _response(503, link.Refused(reason="Unavailable", message="the hub's API server failed; retry"))

    return respond


def _response(status: int, message: link.Message) -> web.Response:
    headers = {"Retry-After": "1"} if status in (429, 503) else None
    return web.Response(status=status, text=message.model_dump_json(), content_type="application/json", headers=headers)
