"""An image whose fedjob cannot run a job, according to a container's termination message.  PURE

Either the image's release is unsupported, which the command of `manifests.wrapper` finds before any code of the job
runs, or its fedjob has rejected a configuration with a setting that it does not know. No restart cures either.
"""

from __future__ import annotations

import re
from typing import Final

from fedjob.api.config import SiteConfig
from fedjob.base.releases import explain_unsupported

from .. import names

RECORD: Final = '{"unsupportedRelease": "%s"}'
"""The line that the wrapper writes, for a version."""
_REMEDY: Final = "set spec.trainer.image to an image with a current fedjob, and submit the job with --resume"

# The result reaches the hub at every level of lastWords, and a script can write any message. So nothing of the message
# is repeated except a few digits and the names of known fields.
_VERSION: Final = r"(\d{1,2}\.\d{1,2}\.\d{1,2})?[\w.+-]*"
_UNSUPPORTED: Final = re.compile(rf'"unsupportedRelease": "{_VERSION}"', re.ASCII)
# Images have no other way to report this, so the wording in `fedjob.api.config` must stay.
_CONFIG: Final = f"{names.CONFIG_FOLDER}/{names.CONFIG_FILE}"
_LACKING: Final = re.compile(
    rf"ConfigError: {_CONFIG}: fedjob {_VERSION} in this image does not support (.*)", re.ASCII
)


def explain(message: str) -> str:
    """Return why the image cannot run the job, with the remedy; "" if the termination message has another cause."""
    lacking = _LACKING.search(message)
    found = lacking or _UNSUPPORTED.search(message)
    if found is None:
        return ""
    version = found[1] or ""
    if why := explain_unsupported("the training image", version, _REMEDY):
        return why
    if lacking is None:
        return ""
    why = f"the training image has fedjob {version}, which does not support {_name_fields(lacking[2])}"
    return f"{why}; {_REMEDY}"


def _name_fields(text: str) -> str:
    """Return the fields of a site's configuration in a text such as "masking.nonce, buffers, written by …"."""
    rejected = {path.partition(".")[0] for path in text.split(", ")}
    known = [field for field in SiteConfig.model_fields if field in rejected]
    return f"the setting {', '.join(known)}" if known else "a setting"
