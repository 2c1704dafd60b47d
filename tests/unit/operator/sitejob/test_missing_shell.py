"""An image without a shell starts its command without one, from the second run on."""

from datetime import timedelta

from fedjob_operator.names import CLIENT

COMMAND = ["fedjob", "bridge", "--", "trainer"]
ERROR = 'unable to start container process: exec: "/bin/sh": stat /bin/sh: no such file or directory: unknown'


def test_only_the_run_after_a_missing_shell_gets_the_plain_command(world):
    world.up(world.submit(trainer={"command": COMMAND}, sites=[{"name": "a"}]))
    world.end_pod(world.pods(CLIENT)[0], 128, ERROR)
    world.settle()
    world.now += timedelta(seconds=40)
    world.settle()
    first, second = (job["spec"]["template"]["spec"]["containers"][0]["command"] for job in world.jobs(CLIENT))
    assert (first[0], second[0], second[4:]) == ("/bin/sh", "python3", COMMAND)
