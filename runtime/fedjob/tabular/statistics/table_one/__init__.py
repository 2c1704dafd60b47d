"""Table 1 of federated statistics: baseline characteristics by site or group, with standardized differences.

A site sends an `answer`, from which `suppression` has removed the small cells. The server adds the answers up in
`pooling`, compares the columns in `smd`, and writes the table in `layout`.
"""
