"""Text in chat messages, in the syntax that Slack and Mattermost share.  PURE"""

from __future__ import annotations

import re

from fedjob.base.text.sanitize import one_line

_QUOTED_BYTES = 160
# Both expand <…> even in code, where only Slack decodes entities. So these become characters that look alike.
_INERT = str.maketrans({
    "`": "'",
    "<": "\N{FULLWIDTH LESS-THAN SIGN}",
    ">": "\N{FULLWIDTH GREATER-THAN SIGN}",
    "&": "\N{FULLWIDTH AMPERSAND}",
    "@": "\N{FULLWIDTH COMMERCIAL AT}",
    "\\": "\N{FULLWIDTH REVERSE SOLIDUS}",
})  # fmt: skip
# Slack links URLs and bare domains in code too.
_DOMAIN_DOT = re.compile(r"\.(?=[^\W\d])")
_SCHEME_COLON = re.compile(r":(?=\S)")


def quote(text: str) -> str:
    """Return another party's words as inline code, which they cannot end, and in which nothing is a mention or a link."""
    text = one_line(text.strip(), _QUOTED_BYTES).translate(_INERT)
    text = _DOMAIN_DOT.sub("\N{ONE DOT LEADER}", text)
    text = _SCHEME_COLON.sub("\N{RATIO}", text)
    return f"`{text}`"
