"""Statistics under masks, where the thresholds apply to the rows of all sites together.

A `site` suppresses nothing, and answers the `requests` of the `server` with masked `totals`, and with counts from which
`ranks` finds quartiles. The server publishes only what has passed `release`.
"""
