"""A site's part in boosted trees: it reads the script's table, and answers the server with sums over its rows."""
