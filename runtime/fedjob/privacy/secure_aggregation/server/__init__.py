"""The server's part in secure aggregation: it forms rosters, and opens their sums."""
