"""The README's chart: commits per second through the loss of a region, as SVG."""

from . import Results
from .tables import race_trial

WIDTH = 760
HEIGHT = 330
LEFT = 50
RIGHT = 740
TOP = 70
BOTTOM = 280
FIRST_SECOND = -5
LAST_SECOND = 45
# Later lines cover earlier ones. People who confuse red and green can tell these colors apart.
LINES = [("patroni", "Patroni, defaults", "#d55e00"), ("regent", "Regent, defaults", "#0072b2")]


def x_of(second: float) -> float:
    return round(LEFT + (RIGHT - LEFT) * (second - FIRST_SECOND) / (LAST_SECOND - FIRST_SECOND), 1)


def y_of(rate: float, highest: int) -> float:
    return round(BOTTOM - (BOTTOM - TOP) * rate / highest, 1)


def text(x: float, y: float, content: object, anchor: str = "start", color: str = "#444") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}" fill="{color}">{content}</text>'


def axes(highest: int) -> list[str]:
    parts = [text(LEFT - 34, TOP - 14, "Commits per second")]
    for rate in range(0, highest + 1, 100):
        y = y_of(rate, highest)
        parts += [f'<path d="M{LEFT} {y}H{RIGHT}" stroke="#ddd"/>', text(LEFT - 8, y + 4, rate, "end")]
    parts += [text(x_of(second), BOTTOM + 20, second, "middle") for second in range(FIRST_SECOND, LAST_SECOND + 1, 5)]
    parts.append(f'<path d="M{x_of(0)} {TOP}V{BOTTOM}" stroke="#444" stroke-dasharray="3 4"/>')
    return [*parts, text((LEFT + RIGHT) / 2, BOTTOM + 41, "Seconds since the primary's region was lost", "middle")]


def region_lost(results: Results) -> str:
    trials = {contestant: race_trial(results, contestant, "region") for contestant, _, _ in LINES}
    rates = {name: [point for point in trial["rates"] if point[0] < LAST_SECOND] for name, trial in trials.items()}
    highest = (int(max(rate for points in rates.values() for _, rate in points)) // 100 + 1) * 100
    parts = [f'<rect width="{WIDTH}" height="{HEIGHT}" rx="6" fill="#fff"/>', *axes(highest)]
    for row, (contestant, name, color) in enumerate(LINES):
        # Each rate holds until the next one begins.
        steps = "".join(f"H{x_of(second)}V{y_of(rate, highest)}" for second, rate in rates[contestant][1:])
        path = f"M{LEFT} {y_of(rates[contestant][0][1], highest)}{steps}H{RIGHT}"
        parts.append(f'<path d="{path}" fill="none" stroke="{color}" stroke-width="2" stroke-linejoin="round"/>')
        label = f"{name}: no commits for {trials[contestant]['gap_ms'] / 1000:.1f} s"
        parts.append(f'<g font-size="16" font-weight="bold">{text(RIGHT, 52 - 22 * row, label, "end", color)}</g>')
    head = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {HEIGHT}" font-family="sans-serif" font-size="13">'
    return "\n".join([head, "<title>Commits per second through the loss of a region</title>", *parts, "</svg>\n"])
