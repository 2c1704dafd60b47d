"""Read four columns of a file once, and print the CPU seconds of that and the process's peak memory in bytes.

Usage: read_once.py pandas|fedjob|schema FILE
"""

import importlib
import json
import sys
import time
from pathlib import Path

import pandas as pd

COLUMNS = ["x0", "x1", "x2", "label"]
RANGE = {"required": True, "minimum": -100, "maximum": 200}
SCHEMA = {
    "fields": [
        *({"name": name, "type": "number", "constraints": RANGE} for name in COLUMNS[:-1]),
        {"name": "label", "type": "integer", "constraints": {"required": True, "enum": [0, 1]}},
    ]
}


def main(reader: str, path: Path) -> None:
    encoding = "cp1252" if path.stem == "German" else None
    if reader == "pandas":
        dialect = {"sep": ";", "decimal": ","} if path.stem == "German" else {}
        start = time.process_time()
        table = pd.read_csv(path, usecols=COLUMNS, encoding=encoding, **dialect)
    else:
        import fedjob

        # As for pandas, imports are not timed.
        importlib.import_module(f"fedjob.tabular.tables.{'validation' if reader == 'schema' else 'reading'}")
        start = time.process_time()
        table = fedjob.read_table(path, COLUMNS, schema=SCHEMA if reader == "schema" else None, encoding=encoding)
    seconds = time.process_time() - start
    # Unlike ru_maxrss, it does not include the memory that the parent had before exec.
    peak = int(Path("/proc/self/status").read_text(encoding="ascii").split("VmHWM:")[1].split()[0]) * 1024
    print(json.dumps({"seconds": seconds, "peak": peak, "sum": round(float(table.to_numpy().sum()), 1)}))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
