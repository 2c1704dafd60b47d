"""large.py at a site that falls back to no encryption, as it does beside an earlier release."""

import runpy

from fedjob.client.link.inbox import Inbox

Inbox.introduction = lambda *_: b""
runpy.run_path("large.py", run_name="__main__")
