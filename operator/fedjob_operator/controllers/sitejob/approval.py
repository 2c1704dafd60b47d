"""The digest that an approval of a SiteJob names.  PURE"""

from fedjob.trust.policy.approval import assignment_digest

__all__ = ["assignment_digest"]
