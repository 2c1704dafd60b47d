"""CSV files as people and spreadsheets save them: `fedjob.read_table`.

Errors can reach the server as a script's last words. So they name lines and columns, and never quote a cell.
"""
