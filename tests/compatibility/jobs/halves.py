"""Split learning with site c as the top. Site b is held between two batches of the third round."""

import holding
import numpy as np

import fedjob

RATE = 0.01

fedjob.init({"w": np.ones(3), "top.w": np.ones(3)})
print(fedjob.__file__)  # noqa: T201 - tests check which version a site runs
site = fedjob.get_site_name()
rows = np.random.RandomState(ord(site)).normal(0, 1, (6, 3))

while fedjob.is_running():
    model = fedjob.receive()
    [w] = model.params.values()
    with model.cut as cut:
        if cut.is_top:
            for batch in cut.batches():
                batch.reply(batch.value * w * w)
                w -= RATE * batch.value * batch.value * w
        else:
            for number, row in enumerate(rows):
                w -= RATE * row * cut.call(row * w)
                if (site, model.current_round, number) == ("b", 2, 3):
                    holding.mark_answered()  # the top has answered this site's batches
                    holding.wait_while_held()
        fedjob.send(fedjob.FLModel(params=model.params, metrics={}))
