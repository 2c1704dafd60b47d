"""Tables as people and spreadsheets save them: `fedjob.read_table` and `fedjob data`.

A source (`delimited`, `workbook`, `parquet`) finds the header and returns the cells of the wanted columns. `reading`
converts each column on its own, and `validation` does so by a `schema`.

Errors can reach the server in a script's termination message. So they name lines and columns, and never quote a cell.
"""
