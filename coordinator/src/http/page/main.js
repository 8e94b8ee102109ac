// Follows the node, and shows what the address names: the cluster, `#GROUP`, or `#runbook/SECTION`.

// A picture comes every second.
const LATE_MS = 3500;
const RECONNECT_MS = 2000;

let picture = null;
let receivedAt = 0;
// The last answer of /group.
let fetched = null;
let fetchingName = null;
let events = null;
let connectedAt = 0;
let mostRows = PAGE_ROWS;
let pointerX = null;

const isRunbook = () => location.hash.startsWith("#runbook/");
const isLate = () => performance.now() - receivedAt > LATE_MS;
// The address of this page may have the token as its password, which a request must not repeat.
const address = (path) => new URL(path, location.origin + location.pathname);

// The group in the address, or else the only one.
function chosenRow() {
  if (!picture || isRunbook()) return undefined;
  return picture.groups.length === 1 ? picture.groups[0] : picture.groups.find((group) => `#${group.name}` === location.hash);
}

function chosenDetail() {
  return fetched && fetched.group.name === chosenRow()?.name ? fetched : null;
}

function warning() {
  if (isLate() && !picture) return ["This node sends no status.", "Open this page on another node."];
  if (isLate()) {
    return [`Node ${picture.node} does not answer, or no longer accepts your certificate or token.`,
      `What you see is ${age(performance.now() - receivedAt)} old. Open this page on another node.`];
  }
  if (!picture?.is_cut_off) return ["", ""];
  const heard = picture.heard_majority_ms_ago;
  const since = heard === null ? "It has not heard them since its start." : `Its view of the other regions is ${age(heard)} old.`;
  return [`Node ${picture.node} is cut off from a majority of the nodes.`, since];
}

function verdict() {
  if (isLate()) return ["bad", "no answer"];
  if (!picture) return ["idle", "connecting"];
  if (picture.groups.some((group) => group.writes === "stopped")) return ["bad", "writes stopped"];
  if (picture.problems_by_kind.node_without_data) return ["warn", "no data"];
  if (picture.problems_by_kind.split_brain_possible) return ["bad", "split brain possible"];
  const lost = lostRegions(picture);
  if (lost.length > 0) return ["bad", `${some(lost)} unreachable`];
  if (picture.problem_count > 0) return ["warn", count(picture.problem_count, "problem")];
  return picture.problems_by_kind.commits_lost ? ["warn", "recent data loss"] : ["good", "no problem"];
}

function showHeader() {
  const [what, advice] = warning();
  const [tone, text] = verdict();
  byId("banner").hidden = !what;
  show("banner-what", what);
  show("banner-age", advice);
  byId("verdict").className = `badge ${tone}`;
  show("verdict", text);
  byId("status").classList.toggle("stale", isLate());
  if (!picture) return;
  show("cluster", picture.cluster);
  show("source", `seen by node ${picture.node} at ${clock(picture.at_unix_ms)} UTC`);
  document.title = `${picture.cluster}: ${text} - Regent`;
}

function showCharts() {
  if (byId("status").hidden) return;
  const { charts, changes } = chosenDetail() ?? picture;
  const range = rangeOf(charts, document.querySelector("#range :checked").value);
  const view = { range, pointerX, changes, now: picture.at_unix_ms };
  showChart("lag", charts.lag, Math.max, view);
  showChart("margin", charts.margin, Math.min, view);
}

function showStatus(row, detail) {
  const unions = picture.unions.filter((union) => !detail || Object.values(union.regions).includes(row.name));
  byId("back").hidden = !detail || picture.groups.length === 1;
  show("title", detail ? `Group ${row.name}` : "All groups");
  show("answers", detail ? answersOfGroup(picture, row, detail) : answersOfAll(picture));
  const { urgent, notes } = problemLists(picture, detail);
  showSection("problems", urgent);
  showSection("notes", notes);
  show("unions", unions.map((union) => unionSection(union, picture)));
  showSection("topology", detail && topology(detail, row));
  showSection("regions", detail ? null : regionCards(picture));
  showSection("changes", detail ? changesOfGroup(detail, picture.at_unix_ms) : changesOfAll(picture));
  showGroups(detail ? [] : picture.groups, mostRows);
  showSection("instances", detail && [instanceTable(detail), lastBackup(detail.group, picture.at_unix_ms), lastArchived(detail.group, picture.at_unix_ms)]);
  showSection("proxies", detail && proxyTable(detail.group));
  showSection("nodes", nodeTable(picture));
  showSection("links", linkTable(picture));
  showCharts();
}

function showPage() {
  showHeader();
  byId("runbook").hidden = !isRunbook();
  byId("status").hidden = isRunbook() || !picture;
  if (!byId("status").hidden) showStatus(chosenRow(), chosenDetail());
}

async function fetchGroup(name) {
  try {
    const response = await fetch(address(`group?name=${encodeURIComponent(name)}`), { signal: AbortSignal.timeout(LATE_MS) });
    return response.ok ? await response.json() : null;
  } catch {
    return null;
  }
}

// Old details stay only under the banner that gives their age. Otherwise the page falls back to the cluster.
async function refresh() {
  const name = chosenRow()?.name;
  if (name === fetchingName) return;
  if (name !== undefined) {
    fetchingName = name;
    const detail = await fetchGroup(name);
    if (fetchingName !== name) return;
    fetchingName = null;
    if (detail || !isLate()) fetched = detail;
  }
  showPage();
}

async function navigate() {
  await refresh();
  const heading = isRunbook() ? byId(location.hash.slice(1)) : byId("title");
  scrollTo(0, 0);
  if (isRunbook()) heading?.scrollIntoView();
  heading?.focus({ preventScroll: true });
}

function receive(event) {
  picture = JSON.parse(event.data);
  receivedAt = performance.now();
  refresh();
}

// A browser gives a stream up after some errors, and does not notice one that has fallen silent.
function keepStream() {
  const now = performance.now();
  const isSilent = now - Math.max(receivedAt, connectedAt) > LATE_MS + RECONNECT_MS;
  if (events && !isSilent) return;
  events?.close();
  events = new EventSource(address("events"));
  events.onmessage = receive;
  connectedAt = now;
}

function followPointer(event) {
  pointerX = event.type === "pointerleave" ? null : event.clientX - event.currentTarget.getBoundingClientRect().left;
  showCharts();
}

for (const chart of document.querySelectorAll(".chart")) {
  for (const type of ["pointerdown", "pointermove", "pointerleave"]) chart.addEventListener(type, followPointer);
}
byId("filter").addEventListener("input", showPage);
byId("range").addEventListener("change", showCharts);
byId("show-more").addEventListener("click", () => {
  mostRows *= 2;
  showPage();
});
addEventListener("resize", showCharts);
addEventListener("hashchange", navigate);
show("runbook", runbook());
navigate();
keepStream();
setInterval(() => {
  keepStream();
  showHeader();
}, 1000);
