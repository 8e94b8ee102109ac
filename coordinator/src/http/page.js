// Shows the pictures of a node. Every text becomes a text node: nothing that an agent reports is read as HTML.
"use strict";

const MOST_ROWS = 100;
// A picture comes every second.
const LATE_MS = 3500;
const RECONNECT_MS = 2000;
const SVG = new Set(["svg", "g", "line", "rect", "text"]);

let picture = null;
let receivedAt = 0;
let isFetching = false;

const byId = (id) => document.getElementById(id);

function make(tag, attributes, ...children) {
  const element = SVG.has(tag) ? document.createElementNS("http://www.w3.org/2000/svg", tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat(Infinity).filter((child) => child !== null));
  return element;
}

// Changes only what differs, so that the focus, a selection and the place of a screen reader stay.
function patch(parent, children) {
  children.forEach((next, index) => {
    const present = parent.childNodes[index];
    if (!present) return parent.append(next);
    if (present.nodeName !== next.nodeName || present.dataset?.key !== next.dataset?.key) return present.replaceWith(next);
    if (present.nodeType === Node.TEXT_NODE) {
      if (present.data !== next.data) present.data = next.data;
      return;
    }
    for (const name of new Set([...present.getAttributeNames(), ...next.getAttributeNames()])) {
      const value = next.getAttribute(name);
      if (name === "open" || value === present.getAttribute(name)) continue;
      if (value === null) present.removeAttribute(name);
      else present.setAttribute(name, value);
    }
    patch(present, [...next.childNodes]);
  });
  while (parent.childNodes.length > children.length) parent.lastChild.remove();
}

function show(id, ...children) {
  patch(byId(id), [...make("div", {}, children).childNodes]);
}

function showTable(id, heads, rows) {
  const head = make("tr", {}, heads.map((text) => make("th", { scope: "col" }, text)));
  const body = rows.map(([first, ...rest]) =>
    make("tr", {}, make("th", { scope: "row" }, first), rest.map((cell) => make("td", {}, cell))));
  show(id, make("thead", {}, head), make("tbody", {}, body));
}

const toned = (isGood, text) => make("span", { class: isGood ? "good" : "bad" }, text);
const count = (number, one, many) => `${number} ${number === 1 ? one : many}`;
const roundTrip = (us) => (us === null ? "not measured" : `${(us / 1000).toFixed(us < 10000 ? 1 : 0)} ms`);

function span(ms) {
  if (ms < 1000) return `${ms} ms`;
  if (ms < 60000) return `${Math.floor(ms / 100) / 10} s`;
  return ms < 3600000 ? `${Math.floor(ms / 60000)} min` : `${Math.floor(ms / 3600000)} h`;
}

function bytes(number) {
  if (number === null) return "-";
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(number, 1)) / 10), units.length - 1);
  return `${Math.floor(number / 1024 ** power)} ${units[power]}`;
}

// Messages have commands between backticks.
const withCode = (text) => text.split("`").map((part, index) => (index % 2 ? make("code", {}, part) : part));

function showVerdict() {
  const age = Math.round(performance.now() - receivedAt);
  const isLate = age > LATE_MS;
  let [what, detail] = ["", ""];
  if (isLate && !picture) {
    [what, detail] = ["This node sends no status.", "Open this page on another node."];
  } else if (isLate) {
    what = `Node ${picture.node} does not answer, or no longer accepts your certificate or token.`;
    detail = `This picture is ${span(age)} old. Open this page on another node.`;
  } else if (picture?.is_cut_off) {
    const heard = picture.heard_majority_ms_ago;
    what = `Node ${picture.node} is cut off from a majority of the nodes.`;
    detail = heard === null ? "It has not heard them since its start." : `Its picture of the other regions is ${span(heard)} old.`;
    detail += " They may have chosen other primaries: open this page on another node.";
  }
  byId("banner").hidden = !what;
  show("banner-what", what);
  show("banner-age", detail);
  if (!picture) return;
  const problems = picture.problem_count;
  const verdict = isLate ? "no answer" : problems ? count(problems, "problem", "problems") : "no problem";
  byId("verdict").className = `badge ${isLate || problems ? "bad" : "good"}`;
  show("verdict", verdict);
  document.title = `${picture.cluster}: ${verdict} - Regent`;
}

function showProblems() {
  byId("problems-section").hidden = picture.problems.length === 0;
  const items = picture.problems.map((problem) => {
    const mark = problem.degree === "problem" ? toned(false, "Problem: ") : make("span", { class: "quiet" }, "Note: ");
    const age = problem.since_unix_ms === null ? 0 : picture.at_unix_ms - problem.since_unix_ms;
    const facts = ` (${problem.kind}${age >= 1000 ? `, for ${span(age - (age % 1000))}` : ""})`;
    return make("li", {}, mark, withCode(problem.text), make("span", { class: "quiet" }, facts));
  });
  const more = picture.problems_left_out;
  show("problems", items, more ? make("li", {}, withCode(`\`regent status\` shows ${more} more of these kinds.`)) : null);
}

function showRegions() {
  const { regions, links } = picture;
  const places = new Map(regions.map((region, index) => {
    const angle = (2 * Math.PI * index) / regions.length - Math.PI / 2;
    return [region.name, regions.length === 1 ? [210, 135] : [210 + 155 * Math.cos(angle), 145 + 105 * Math.sin(angle)]];
  }));
  const isReached = (name) => regions.find((region) => region.name === name).is_reached;
  const lines = links.map((link) => {
    const [[x1, y1], [x2, y2]] = [places.get(link.from), places.get(link.to)];
    const isWell = isReached(link.from) && isReached(link.to);
    const label = link.round_trip_us === null ? "" : roundTrip(link.round_trip_us);
    return make("g", {}, make("line", { x1, y1, x2, y2, class: isWell ? "" : "bad" }),
      make("text", { x: (x1 + x2) / 2, y: (y1 + y2) / 2 + 4, class: "link" }, label));
  });
  const boxes = regions.map((region) => {
    const [x, y] = places.get(region.name);
    const state = region.is_reached ? count(region.primaries, "primary", "primaries") : "unreachable";
    const name = region.name.length > 14 ? `${region.name.slice(0, 13)}…` : region.name;
    return make("g", {}, make("rect", { x: x - 56, y: y - 23, width: 112, height: 46, rx: 8, class: region.is_reached ? "" : "bad" }),
      make("text", { x, y: y - 3, class: "name" }, name), make("text", { x, y: y + 14 }, state));
  });
  show("map", lines, boxes);
  showTable("nodes", ["Node", "Region", "State", "Address", "Version"], picture.nodes.map((node) => [
    `${node.id}`,
    node.region + (regions.find((region) => region.name === node.region).is_drained ? " (drained)" : ""),
    toned(node.state !== "unreachable", node.state === "leader" ? "Raft leader" : node.state),
    node.address,
    node.version ?? "unknown",
  ]));
  showTable("links", ["Link", "Round trip"], links.map((link) => [`${link.from} to ${link.to}`, roundTrip(link.round_trip_us)]));
}

function showGroups() {
  const part = byId("filter").value.trim().toLowerCase();
  const found = picture.groups.filter((group) => group.name.includes(part));
  found.sort((one, other) => Math.sign(other.problems) - Math.sign(one.problems));
  byId("search").hidden = picture.groups.length < 10;
  const heads = ["Group", "State", "Primary", "Lease", "Largest lag", "Failover candidate", "If the primary failed"];
  showTable("groups", heads, found.slice(0, MOST_ROWS).map((group) => [
    make("a", { href: `#${group.name}` }, group.name),
    toned(!group.problems, group.problems ? count(group.problems, "problem", "problems") : "well"),
    group.primary === null ? "none yet" : `${group.primary}, epoch ${group.epoch}`,
    toned(group.leased, group.leased ? "held" : "not held"),
    bytes(group.lag_bytes),
    group.heir ?? toned(false, "none"),
    group.heir === null ? "writes would stop"
      : group.outage_ms === null ? "a failover, unless its whole region fails"
      : `about ${span(group.outage_ms)} without writes`,
  ]));
  const rest = `The first ${MOST_ROWS} of ${found.length} groups, those with problems first.`;
  const none = picture.groups.length ? "No group has such a name." : "There is no group yet: `regent group create NAME` makes one.";
  show("shown", withCode(found.length > MOST_ROWS ? rest : found.length ? "" : none));
}

function timeLine(change) {
  if (change.phases.length === 0) return null;
  // Bars of quick changes are shorter than the width, so that changes can be compared.
  const total = Math.max(1000, change.phases.reduce((sum, phase) => sum + phase.ms, 0));
  let x = 0;
  const bars = change.phases.map(({ phase, ms }) => make("rect", { x: (x += ms) - ms, y: 0, width: ms, height: 1, class: phase }));
  return [
    make("svg", { viewBox: `0 0 ${total} 1`, preserveAspectRatio: "none", class: "phases", "aria-hidden": "true" }, bars),
    make("ul", { class: "legend" }, change.phases.map(({ phase, ms }) => make("li", { class: phase }, `${phase} ${span(ms)}`))),
  ];
}

// A lost primary must not look like a second one.
function roleOf({ role, streaming }, isHeard) {
  if (role === null) return "unknown";
  if (!isHeard) return `was ${role}`;
  return role === "standby" && !streaming ? "standby, no stream" : role;
}

function showProxies(proxies) {
  byId("proxies-section").hidden = proxies.length === 0;
  showTable("proxies", ["Proxy", "Region", "Address", "Sessions", "Version"],
    proxies.map((proxy) => [proxy.name, proxy.region, proxy.address, `${proxy.sessions}`, proxy.version]));
}

function showGroup({ group, changes }) {
  show("group-title", `Group ${group.name}`);
  const lease = group.leased ? `The lease is granted by nodes ${group.promised_by.join(", ")}.` : "The lease is not held.";
  show("forecast", `Mode ${group.mode}. ${lease}`, group.forecast ? ` If the primary failed now, ${group.forecast.words}.` : "");
  showTable("instances", ["Instance", "Region", "Role", "Lag", "Heard", "Succession", "Version"], group.instances.map((instance) => {
    const isPrimary = instance.name === group.decided_primary;
    const place = instance.place_in_succession;
    const isHeard = instance.heard_ms_ago !== null && instance.heard_ms_ago < 2000;
    return [
      instance.name,
      instance.region,
      roleOf(instance, isHeard),
      isPrimary ? "-" : bytes(instance.lag_bytes),
      toned(isHeard, isHeard ? "now" : instance.heard_ms_ago === null ? "never" : `${span(instance.heard_ms_ago)} ago`),
      isPrimary ? "-" : withCode(instance.why_not ?? (place === 1 ? "first candidate" : `place ${place ?? "-"}`)),
      instance.version ?? "unknown",
    ];
  }));
  showProxies(group.proxies ?? []);
  const articles = changes.map((change, index) => make("article", { "data-key": `${group.name} ${change.epoch}` },
    make("details", index === 0 ? { open: "" } : {}, make("summary", {}, change.title),
      make("dl", {}, change.parts.map((part) => [make("dt", {}, part.heading), part.lines.map((line) => make("dd", {}, withCode(line)))]))),
    timeLine(change)));
  show("changes", articles.length ? articles : make("p", { class: "quiet" }, "The primary has not changed yet."));
}

// The group in the address, or else the only one.
function chosenGroup() {
  const name = location.hash.slice(1) || (picture.groups.length === 1 ? picture.groups[0].name : "");
  return picture.groups.some((group) => group.name === name) ? name : null;
}

// The address of this page may have the token as its password, which a request must not repeat.
const address = (path) => new URL(path, location.origin + location.pathname);

async function fetchGroup() {
  const name = chosenGroup();
  if (name === null) byId("group").hidden = true;
  if (name === null || isFetching) return;
  isFetching = true;
  try {
    const answer = await fetch(address(`group?name=${encodeURIComponent(name)}`), { signal: AbortSignal.timeout(LATE_MS) });
    if (answer.ok) showGroup(await answer.json());
    byId("group").hidden = !answer.ok;
  } catch {
    // The banner says that the node does not answer.
  } finally {
    isFetching = false;
  }
}

function receive(event) {
  picture = JSON.parse(event.data);
  receivedAt = performance.now();
  byId("main").hidden = false;
  show("cluster", picture.cluster);
  show("source", `as node ${picture.node} sees it, at ${new Date(picture.at_unix_ms).toISOString().slice(11, 19)} UTC`);
  showVerdict();
  showProblems();
  showRegions();
  showGroups();
  fetchGroup();
}

let events = null;
let connectedAt = 0;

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

byId("filter").addEventListener("input", showGroups);
addEventListener("hashchange", async () => {
  if (!picture) return;
  await fetchGroup();
  byId("group-title").focus();
});
keepStream();
setInterval(() => {
  keepStream();
  showVerdict();
}, 1000);
