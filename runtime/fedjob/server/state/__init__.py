"""State on disk with which a restarted server continues: journal, checkpoints and the job's record."""

CHECKPOINT_VERSION = 2  # here, so that `formats` loads no numpy
