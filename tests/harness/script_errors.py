"""Termination messages of scripts."""


def raised(error: str, file: str = "/tmp/fedjob-work/opt/fedjob/trainer/train.py") -> str:
    """Return the end of the log of a script that an exception has ended."""
    return f'Traceback (most recent call last):\n  File "{file}", line 1, in <module>\n    main()\n{error}\n'
