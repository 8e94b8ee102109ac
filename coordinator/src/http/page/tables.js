// The tables of groups, instances, proxies, nodes and links.

const PAGE_ROWS = 15;

function groupRow(group) {
  const lags = [group.lag_ms, ...Object.values(group.union_lags_ms ?? {})].filter((ms) => ms !== null);
  const loss = group.region_loss && regionLoss(group);
  return [
    groupLink(group.name),
    state(WRITES[group.writes].tone, WRITES[group.writes].word),
    group.primary === null ? quiet("none yet") : [group.region ?? "", " ", quiet(group.primary)],
    lags.length ? span(Math.max(...lags)) : "–",
    loss ? loss.title + (loss.time ?? "") : "–",
    group.problems ? badge("warn", number(group.problems)) : quiet("none"),
  ];
}

function showGroups(groups, mostRows) {
  const part = byId("filter").value.trim().toLowerCase();
  const found = groups.filter((group) => [group.name, group.region, group.primary].some((text) => text?.includes(part))).sort(byUrgency);
  const heads = ["Group", "Writes", "Primary", "Largest lag", "If its region fails", "Problems"];
  show("groups", table(heads, found.slice(0, mostRows).map(groupRow)) ?? quiet("No group, region or primary has such a name."));
  show("shown", `${number(mostRows)} of ${count(found.length, "group")}, the most urgent first`);
  byId("groups").closest("section").hidden = groups.length === 0;
  byId("rest").hidden = found.length <= mostRows;
}

function instanceTable(detail) {
  const { group } = detail;
  const heads = ["Instance", "Role", "Replay lag", "WAL not stored", "Failover order", "Address", "PostgreSQL", "Agent"];
  return table(heads, group.instances.map((instance) => {
    const isPrimary = instance.name === group.decided_primary;
    const hasLag = !isPrimary && isHeard(instance) && instance.role === "standby";
    const tone = isPrimary || instance.streaming ? "good" : "warn";
    return [
      instance.name,
      state(isHeard(instance) ? tone : "bad", roleOf(instance, group)),
      hasLag ? lagOf(instance, detail) : "–",
      hasLag && instance.lag_bytes !== null ? bytes(instance.lag_bytes) : "–",
      isPrimary ? "–" : withCode(placeOf(instance)),
      instance.address,
      instance.postgres_version ?? "unknown",
      instance.version ?? "unknown",
    ];
  }));
}

function lastBackup({ backups }, now) {
  const last = backups?.last;
  return last ? make("p", { class: "quiet" }, "Last backup: ", make("code", {}, last.label), `, ${age(now - last.finished_unix_ms)} ago`) : null;
}

function lastArchived({ last_archived: wal }, now) {
  return wal ? make("p", { class: "quiet" }, "Last archived WAL: ", make("code", {}, wal.file), `, ${age(now - wal.at_unix_ms)} ago`) : null;
}

function proxyTable({ proxies = [] }) {
  return table(["Proxy", "Region", "Sessions", "Address", "Version"],
    [...proxies].sort((one, other) => one.name.localeCompare(other.name)).map((proxy) => [proxy.name, proxy.region, number(proxy.sessions), proxy.address, proxy.version]));
}

// The Raft leader is no primary, so it looks like any other node.
function nodeTable({ nodes, regions }) {
  return table(["Node", "Region", "State", "Address", "Version"], nodes.map((node) => [
    `Node ${node.id}`,
    node.region + (regions[node.region].is_drained ? " (drained)" : ""),
    node.state === "unreachable" ? state("bad", "unreachable") : [state("good", "up"), node.state === "leader" ? quiet(" · Raft leader") : null],
    node.address,
    node.version ?? "unknown",
  ]));
}

// Only those between nodes, which a lease depends on.
function linkTable({ links, nodes }) {
  const regions = new Set(nodes.map((node) => node.region));
  const between = links.filter((link) => regions.has(link.from) && regions.has(link.to));
  return table(["Link", "Round trip"], between.map((link) => [`${link.from} – ${link.to}`, roundTrip(link.round_trip_us)]));
}
