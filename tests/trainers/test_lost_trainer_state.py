"""A patched trainer does not go on without the state of its site."""

import shutil

import pytest

import fedjob
from trainers.lightning_rounds import Net, forget, loader, run, trainer


@pytest.mark.parametrize("rounds", [1, 3], ids=["before a round", "before the final evaluation"])
def test_the_job_fails(rounds):
    def script():
        forget()
        model, patched = Net([]), trainer(max_epochs=1)
        fedjob.patch(patched)
        for _ in range(rounds):
            assert fedjob.is_running()
            patched.fit(model, loader())
        shutil.rmtree(fedjob.client.joined().config.work)
        while fedjob.is_running():
            patched.fit(model, loader())

    with pytest.raises(fedjob.JobFailed, match=r"SiteStateLost: a: .*a trainer's optimizer"):
        run(script)
