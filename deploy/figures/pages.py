"""Puts the published results into the pages, between `<!-- figures: NAME -->` and `<!-- end -->`."""

import json
import re
import sys
from pathlib import Path

from . import Results, chart, tables

RESULTS = Path("deploy/figures/results.json")
PAGES = [Path("README.md"), Path("docs/benchmarks.md")]
CHART = Path("docs/images/region-lost.svg")
BLOCK = re.compile(r"(<!-- figures: (\w+) -->\n).*?(<!-- end -->)", re.DOTALL)


def publish(results: Results) -> None:
    """One line for each run, with three decimals."""
    rounded = json.loads(json.dumps(results), parse_float=lambda text: round(float(text), 3))
    lines = [f"{json.dumps(name)}: {json.dumps(figures, separators=(',', ':'))}" for name, figures in rounded.items()]
    RESULTS.write_text("{\n" + ",\n".join(lines) + "\n}\n", encoding="utf-8")


def outdated() -> dict[Path, str]:
    """The new text of each file that differs from the published results."""
    results = json.loads(RESULTS.read_text(encoding="utf-8"))
    texts = {page: page.read_text(encoding="utf-8") for page in PAGES}
    names = sorted(match[2] for text in texts.values() for match in BLOCK.finditer(text))
    if names != sorted(tables.ALL):
        sys.exit(f"each of these needs one block in the pages: {', '.join(sorted(tables.ALL))}; they have {', '.join(names)}")
    blocks = {name: write(results) for name, write in tables.ALL.items()}
    texts = {page: BLOCK.sub(lambda match: f"{match[1]}\n{blocks[match[2]]}\n\n{match[3]}", text) for page, text in texts.items()}
    texts[CHART] = chart.region_lost(results)
    return {page: text for page, text in texts.items() if not page.exists() or page.read_text(encoding="utf-8") != text}
