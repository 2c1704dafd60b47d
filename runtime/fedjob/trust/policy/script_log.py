"""Whether a site sends the log of a job's script. A log can contain anything, so every stricter setting wins.  PURE"""

from __future__ import annotations

from fedjob.api import PolicySpec, Privacy


def is_sent(policy: PolicySpec, privacy: Privacy) -> bool:
    """Return whether the log of a job with these settings leaves the site."""
    return policy.limits.exchange.script_log == "Send" and not overridden_by(policy, privacy)


def overridden_by(policy: PolicySpec, privacy: Privacy) -> list[str]:
    """Return the settings of a policy and of a job that keep the log at the site despite Send."""
    limits = policy.limits.exchange
    found = {}
    found[f"limits.exchange.lastWords: {limits.last_words}"] = limits.last_words not in (None, "Full")
    found["limits.exchange.metrics: Withhold"] = limits.metrics == "Withhold"
    found["the job's spec.privacy.differential"] = privacy.differential is not None
    found["the job's spec.privacy.secureAggregation"] = privacy.masks
    found["the job's spec.privacy.metrics: Withhold"] = privacy.metrics == "Withhold"
    return [setting for setting, applies in found.items() if applies]
