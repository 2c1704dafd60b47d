"""CSV files as people and spreadsheets save them: `fedjob.read_table`.

Errors can reach the server in a script's termination message. So they name lines and columns, and never quote a cell.
"""
