"""Federated statistics. Site b is held between the moments and the histograms. Site s has too few values."""

import holding
import numpy as np

import fedjob

fedjob.init()
print(fedjob.__file__)  # noqa: T201 - tests check which version a site runs
site = fedjob.get_site_name()
ages = np.random.RandomState(ord(site)).normal(50, 12, 2 if site == "s" else 500)

if site == "b":
    holding.hold_after(1)
fedjob.send_statistics({"age": ages})
