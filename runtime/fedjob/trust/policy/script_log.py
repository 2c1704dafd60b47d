"""Whether a site sends the log of a job's script. A log can contain anything, so every stricter setting wins.  PURE"""

from __future__ import annotations

from fedjob.api import PolicySpec, Privacy
from fedjob.trust.policy.limits import sections


def is_sent(policy: PolicySpec, privacy: Privacy) -> bool:
    """Return whether the log of a job with these settings leaves the site."""
    asked = any(each.exchange.script_log == "Send" for each in sections(policy).values())
    return asked and not overridden_by(policy, privacy)


def overridden_by(policy: PolicySpec, privacy: Privacy) -> list[str]:
    """Return the settings of a policy and of a job that keep the log at the site despite Send."""
    found = {}
    for name, limits in sections(policy).items():
        found[f"{name}.exchange.scriptLog: Withhold"] = limits.exchange.script_log == "Withhold"
        last_words = limits.exchange.last_words
        found[f"{name}.exchange.lastWords: {last_words}"] = last_words not in (None, "Full")
        found[f"{name}.exchange.metrics: Withhold"] = limits.exchange.metrics == "Withhold"
    found["the job's spec.privacy.differential"] = privacy.differential is not None
    found["the job's spec.privacy.secureAggregation"] = privacy.masks
    found["the job's spec.privacy.metrics: Withhold"] = privacy.metrics == "Withhold"
    return [setting for setting, applies in found.items() if applies]
