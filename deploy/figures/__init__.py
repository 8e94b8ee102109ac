"""The parts of deploy/bench: `runs` measures, `tables` and `chart` format the results, and `pages` puts them in place."""

from typing import Any

# The JSON of each run, by its name, and the circumstances under "machine".
Results = dict[str, Any]
