// The top of the page: do writes work, where, what if that region fails, and what happened last?

// For this long, a failover is highlighted.
const RECENT_MS = 15 * 60000;

function answer(question, tone, title, ...detail) {
  return box(`answer ${tone}`, make("h2", {}, question), make("p", { class: "title" }, title), make("p", {}, detail));
}

function lastChange(change, now, loss = "") {
  if (!change) return null;
  const since = now - change.at_unix_ms;
  const tone = since < RECENT_MS && !isPlanned(change) ? "warn" : "idle";
  const pause = change.writable_after_ms === null ? "" : ` Writable after ${span(change.writable_after_ms)}.`;
  return answer("Last change", tone, `${kindOfChange(change)} ${age(since)} ago`, `${resultOfChange(change)}.${pause} `, loss);
}

function writesOfGroup(row, { group }) {
  const [title, detail] = {
    work: ["Writes work", `The primary holds its lease. Replication mode: ${group.mode}.`],
    stopped: ["Writes stopped", `${group.name} cannot commit. ${group.leased ? "See the problems below." : "No primary holds the lease."}`],
    unknown: ["Writes unknown", "A primary that this node does not hear may be committing. Try this page in another region."],
    not_started: ["Not started", "The first instance has not reported a database yet."],
  }[row.writes];
  return answer("Status", WRITES[row.writes].tone, title, detail);
}

function lossOfGroup(row, detail) {
  if (!row.region_loss) return null;
  const loss = regionLoss(row);
  const risk = row.region_loss.outcome === "failover" && detail.data_loss ? ` ${capital(detail.data_loss)}.` : "";
  return answer(`If ${row.region} fails`, loss.tone, loss.title, withCode(loss.detail), risk);
}

function answersOfGroup(picture, row, detail) {
  const primary = detail.group.instances.find((instance) => instance.name === row.primary);
  const change = detail.changes.find(isEvent);
  const uncounted = hasProblem(detail, "data_loss_possible") ? badge("warn", "data loss possible") : null;
  return [
    writesOfGroup(row, detail),
    primary
      ? answer(isHeard(primary) ? "Primary" : "Last known primary", "idle", primary.region, `${primary.name} at ${primary.address}`,
        primary.postgres_version ? `, PostgreSQL ${primary.postgres_version}` : "")
      : answer("Primary", "idle", "None yet"),
    lossOfGroup(row, detail),
    lastChange(change && { ...change, writable_after_ms: outageOf(change) }, picture.at_unix_ms, change && (lostCommits(change, detail) ?? uncounted)),
  ];
}

function writesOfAll({ groups, problems_by_kind: kinds }) {
  if (kinds.node_without_data) return answer("Status", "warn", "Writes unknown", "This node has no data. Open this page on another node.");
  const byWrites = groupBy(groups, (group) => group.writes);
  const worst = Object.keys(WRITES).find((writes) => byWrites.has(writes));
  if (!worst) return answer("Status", "idle", "No group yet", withCode("`regent group create NAME` makes one."));
  const names = byWrites.get(worst).map((group) => group.name);
  const title = { stopped: `${count(names.length, "group")} cannot write`, unknown: "Writes unknown", work: "Writes work", not_started: "Not started" }[worst];
  const share = names.length === groups.length ? "all" : `${number(names.length)} of`;
  const rest = [...byWrites].filter(([writes]) => writes !== worst).map(([writes, rows]) => ` ${number(rows.length)} ${WRITES[writes].word}.`);
  return answer("Status", WRITES[worst].tone, title, worst === "work" ? `In ${share} ${count(groups.length, "group")}.` : `${some(names)}.`, rest);
}

function lossOfAll(working) {
  const question = "If a primary's region fails";
  if (working.length === 0) return null;
  const exposed = working.filter((group) => regionLoss(group).tone !== "good").map((group) => group.name);
  if (exposed.length > 0) {
    return answer(question, "warn", `${count(exposed.length, "group")} at risk`, `Writes would not resume automatically in ${some(exposed)}.`);
  }
  const failing = working.filter((group) => group.region_loss.outcome === "failover");
  if (failing.length === 0) return answer(question, "good", regionLoss(working[0]).title, regionLoss(working[0]).detail);
  const slowest = failing.reduce((one, other) => (other.region_loss.outage_ms > one.region_loss.outage_ms ? other : one));
  return answer(question, "good", "Automatic failover", `Another region takes over${regionLoss(slowest).time}.`);
}

function answersOfAll(picture) {
  const working = picture.groups.filter((group) => group.writes === "work");
  const regions = [...groupBy(working, (group) => group.region)].map(([region, rows]) => `${number(rows.length)} in ${region}`);
  const [change] = picture.changes;
  return [
    writesOfAll(picture),
    answer("Working primaries", "idle", regions.length ? `In ${count(regions.length, "region")}` : "None", some(regions)),
    lossOfAll(working),
    lastChange(change, picture.at_unix_ms, change && groupLink(change.group)),
  ];
}
