"""The resident client, as Slurm sites start it: `python -m fedjob.per_task`."""

import sys

from fedjob.training.per_task.__main__ import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
