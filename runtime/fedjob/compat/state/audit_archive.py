"""The archiver of audit logs, as operators start it: `python -m fedjob.state.audit_archive`."""

import sys

from fedjob.server.state.audit_archive import main

if __name__ == "__main__":
    sys.exit(main())
