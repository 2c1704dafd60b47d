"""The state that fedjob 0.2 kept for a trainer, in today's form. number: of the round that continues from it."""

from __future__ import annotations

from typing import Any


def upgrade_hf_state(saved: dict[str, Any] | None, number: int) -> dict[str, Any] | None:
    """Return the state of a Hugging Face trainer. Its place in the data needs the loader, so it has no epoch yet."""
    if saved is None or "ranks" in saved:
        return saved
    steps = saved["trainer"]["global_step"]
    length = {"rounds": number, "steps": steps, "epochs": saved["trainer"]["epoch"]}
    ranks = [{"place": {"random": {"end": random}}, "logged_step": steps} for random in saved["random"]]
    return {**saved, "schedules": [saved["schedule"]], "callbacks": {}, "length": length, "ranks": ranks}


def upgrade_lightning_state(saved: dict[str, Any], number: int, world_size: int) -> dict[str, Any]:
    """Return the state of a Lightning trainer, which continues at the start of an epoch."""
    if not saved or "plan" in saved:
        return saved
    plan = {"rounds": number, "epochs": -1, "steps": -1}  # as many as the counters have
    random = saved["random"]
    data = [{"end": {"process": random[rank % len(random)], "loaders": []}} for rank in range(world_size)]
    return {**saved, "plan": plan, "data": data, "within_epoch": False}
