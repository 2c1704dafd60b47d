"""A regression. Site b is held before it sends any sum."""

import holding
import numpy as np
import pandas as pd

import fedjob

fedjob.init()
print(fedjob.__file__)  # noqa: T201 - tests check which version a site runs
site = fedjob.get_site_name()
random = np.random.RandomState(ord(site))
table = pd.DataFrame({"age": random.randint(30, 90, 200), "smoking": random.choice(["never", "current"], 200)})
table["died"] = (table.age + 10 * (table.smoking == "current") + random.randint(0, 60, 200) > 100).astype(int)

if site == "b" and (holding.DISTURB / "hold").exists():
    holding.mark_answered()
    holding.wait_while_held()
fedjob.fit_regression(table)
