"""The script of every site: answer with counts by interval, then with derivatives of the Cox likelihood."""

import hashlib

import data
import numpy as np
from likelihood import derivatives
from workflow import Options

import fedjob

MOST_COUNTS = 2000  # rows that fit a result's meta


def counts(cohort, options):
    """Return, for each group, rows of a time and the numbers of events and of censored patients up to it."""
    time = cohort.time
    if options.interval:  # rounded first, as 2.1 / 0.3 is slightly above 7
        time = (np.ceil((time / options.interval).round(9)) * options.interval).round(12)
    found = []
    for group in range(len(options.levels) or 1):
        times, position = np.unique(time[cohort.group == group], return_inverse=True)
        event = cohort.event[cohort.group == group]
        events, censored = (np.bincount(position[rows], minlength=len(times)).tolist() for rows in (event, ~event))
        found.append(list(zip(times.tolist(), events, censored, strict=True)))
    if sum(map(len, found)) > MOST_COUNTS:
        raise ValueError(f"the curves have more than {MOST_COUNTS} times; raise interval")
    return found


def main(load=data.load):
    fedjob.init({"coefficients": np.zeros(1)})  # a placeholder: the server starts without a model
    options = Options(**fedjob.get_config()["workflow"]["customOptions"])
    try:
        table, sample = load(fedjob.get_site_name(), options)
        cohort = data.cohort(table, options)
        overview = {"patients": len(cohort.time), "events": int(cohort.event.sum()), "incomplete": cohort.incomplete}
        overview |= {"counts": counts(cohort, options), "sample": sample}
    except (ValueError, OSError) as e:
        while fedjob.receive() is not None:  # a script that ended would be restarted, only to fail again
            fedjob.skip(str(e))
        raise

    # By these, the server notices if a restarted script no longer has the patients that it has counted.
    digest = hashlib.sha256(repr(overview).encode()).hexdigest()
    common = {"digest": digest, "options": options.model_dump(), "num_examples": len(cohort.time)}

    while (task := fedjob.receive()) is not None:
        answer = overview
        if "beta" in task.meta:
            likelihood, score, information = derivatives(
                cohort.time, cohort.event, cohort.x, np.array(task.meta["beta"])
            )
            answer = {"likelihood": likelihood, "score": score.tolist(), "information": information.tolist()}
        fedjob.send(fedjob.FLModel(metrics={}, meta=answer | common))


if __name__ == "__main__":
    main()
