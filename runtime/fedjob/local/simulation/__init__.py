"""The parts that `fedjob.testing` puts in place of processes, sockets and time."""
