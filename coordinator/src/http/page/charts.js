// Line charts of the node's series. A step without a value is a gap, never a zero.

const STEP_MS = { minutes: 1000, hour: 15000 };
const PLOT = { left: 52, right: 6, top: 20, bottom: 140, height: 162 };
const COLOURS = 8;

// A round top of the axis, whose half is round as well.
function axisTop(largestMs) {
  const unit = [86400000, 3600000, 60000].find((ms) => largestMs > 2 * ms) ?? 1;
  const largest = Math.max(largestMs, 100) / unit;
  const power = 10 ** Math.floor(Math.log10(largest));
  return unit * power * [1, 2, 4, 6, 10].find((factor) => factor * power >= largest);
}

class Plot {
  constructor(width, range, largestMs) {
    this.range = range;
    this.width = width - PLOT.left - PLOT.right;
    this.top = axisTop(largestMs);
  }

  x(step) {
    return PLOT.left + (this.width * step) / (this.range.steps - 1);
  }

  y(ms) {
    return PLOT.bottom - ((PLOT.bottom - PLOT.top) * ms) / this.top;
  }

  stepAt(x) {
    const last = this.range.steps - 1;
    return Math.max(0, Math.min(last, Math.round(((x - PLOT.left) / this.width) * last)));
  }

  axes() {
    const levels = [0, this.top / 2, this.top].map((ms) => [
      make("line", { x1: PLOT.left, x2: PLOT.left + this.width, y1: this.y(ms), y2: this.y(ms) }),
      make("text", { x: PLOT.left - 8, y: this.y(ms) + 4, "text-anchor": "end" }, ms ? span(ms) : "0"),
    ]);
    const times = ["start", "middle", "end"].map((anchor, index) =>
      make("text", { x: PLOT.left + (this.width * index) / 2, y: PLOT.height - 4, "text-anchor": anchor }, index === 2 ? "now" : `${span(this.range.steps * this.range.stepMs * (1 - index / 2))} ago`));
    return [levels, times];
  }

  // `h0` makes a lone value a dot.
  line(values, index) {
    const points = values.map((ms, step) => {
      if (ms === null) return "";
      const point = `${this.x(step).toFixed(1)} ${this.y(ms).toFixed(1)}`;
      return step === 0 || values[step - 1] === null ? `M${point}h0` : `L${point}`;
    });
    return make("path", { d: points.join(""), class: `colour-${index % COLOURS}` });
  }

  marker(step, label) {
    if (step < 0) return null;
    const x = this.x(Math.min(step, this.range.steps - 1));
    return make("g", { class: "marker" }, make("line", { x1: x, x2: x, y1: PLOT.top - 4, y2: PLOT.bottom }),
      make("text", { x, y: PLOT.top - 8, "text-anchor": step > this.range.steps / 2 ? "end" : "start" }, label));
  }
}

// A node that has just started has no values for most of the range, which then shrinks by up to two thirds.
function rangeOf(charts, name) {
  const lines = Object.values(charts).flatMap(Object.values).map((series) => series[name]);
  const all = lines[0]?.length ?? 120;
  const steps = [2, 3, 4, 5].map((sixths) => (all * sixths) / 6).find((kept) => lines.every((values) => values.slice(0, -kept).every((ms) => ms === null)));
  return { name, stepMs: STEP_MS[name], steps: steps ?? all };
}

// The legend has the values under the pointer, or else the latest ones.
function showChart(id, series, worse, { range, pointerX, changes, now }) {
  const lines = Object.entries(series).map(([label, ranges]) => ({ label, values: ranges[range.name].slice(-range.steps) }));
  const plot = new Plot(byId(id).clientWidth, range, Math.max(0, ...lines.flatMap(({ values }) => values)));
  const last = range.steps - 1;
  const step = pointerX === null ? null : plot.stepAt(pointerX);
  const markers = changes.filter(isEvent).map((change, index) =>
    plot.marker(last - (now - change.at_unix_ms) / range.stepMs, index === 0 && step === null ? kindOfChange(change) : ""));
  const cursor = step === null ? null : plot.marker(step, `${clock(now - (last - step) * range.stepMs)} UTC`);
  const legend = lines.map(({ label, values }, index) => {
    const ms = step === null ? latest(values, worse) : values[step];
    return make("li", { class: `colour-${index % COLOURS}` }, `${label} `, make("b", {}, ms === null ? "–" : span(ms)));
  });
  show(id,
    make("svg", { height: PLOT.height, "aria-hidden": "true" }, plot.axes(), lines.map(({ values }, index) => plot.line(values, index)), markers, cursor),
    legend.length ? make("ul", { class: "legend" }, legend) : quiet("Nothing has been measured yet."));
}
