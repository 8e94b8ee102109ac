// Failovers and switchovers as timelines, with the whole explanation on demand.

const PHASES = { detection: "Detection", decision: "Vote", promotion: "Promotion", opening: "Opening for writes" };

// A node that has not voted may have been cut off, and then its times are too long.
const hasVoted = (change) => change.votes.some((vote) => vote.node === change.timed_by);
const outageOf = (change) => (hasVoted(change) ? change.writable_after_ms : null);

// Several instances may have kept parts of the same commits. In a synchronous mode none was acknowledged.
function lostCommits(change, detail) {
  const commits = Math.max(0, ...change.left_behind.map((tail) => tail.commits));
  return commits ? badge(hasProblem(detail, "commits_lost") ? "bad" : "idle", `${count(commits, "commit")} discarded`) : null;
}

// Each phase begins where the one above it ends.
function timeline(phases) {
  const total = Math.max(1, phases.reduce((sum, { ms }) => sum + ms, 0));
  const rows = [];
  let start = 0;
  for (const { phase, ms } of phases) {
    const bar = make("rect", { x: `${(99.5 * start) / total}%`, width: `${0.5 + (99.5 * ms) / total}%`, height: "100%", rx: 3, class: phase });
    rows.push(quiet(PHASES[phase]), make("svg", { "aria-hidden": "true" }, bar), make("b", {}, span(ms)));
    start += ms;
  }
  return box("timeline", rows);
}

function headline(change, outageMs, now) {
  return [
    badge(isEvent(change) && !isPlanned(change) ? "warn" : "info", kindOfChange(change)),
    make("strong", {}, resultOfChange(change)),
    outageMs === null ? null : make("span", {}, `Writable after ${span(outageMs)}`),
    make("time", { class: "quiet" }, `${age(now - change.at_unix_ms)} ago · ${dated(change.at_unix_ms)}`),
  ];
}

// Only the last move of the primary shows its timeline at once.
function changesOfGroup(detail, now) {
  // New voters or settings need an epoch too, which nobody notices.
  const changes = detail.changes.filter((change) => isEvent(change) || change.to === null || !["terms", "reaffirmed"].includes(change.reason));
  const newest = changes.find(isEvent);
  return changes.map((change) => {
    const [cause, ...rest] = change.parts;
    const story = [make("p", {}, withCode(cause.lines.join(" ")), " ", lostCommits(change, detail)), hasVoted(change) ? timeline(change.phases) : null];
    const parts = rest.map((part) => [make("dt", {}, part.heading), part.lines.map((line) => make("dd", {}, withCode(line)))]);
    return make("article", { "data-key": `${change.group} ${change.epoch}` },
      box("headline", headline(change, outageOf(change), now)),
      make("div", {}, change === newest ? story : null),
      make("details", {}, make("summary", { class: "more" }, `Details of epoch ${change.epoch}`), change === newest ? null : story, make("dl", {}, parts)));
  });
}

function changesOfAll({ changes, at_unix_ms: now }) {
  return changes.map((change) => make("article", { "data-key": change.group },
    box("headline", groupLink(change.group), headline(change, change.writable_after_ms, now))));
}
