// Values in words.

const WRITES = {
  stopped: { tone: "bad", word: "stopped", rank: 0 },
  unknown: { tone: "warn", word: "unknown", rank: 1 },
  work: { tone: "good", word: "working", rank: 2 },
  not_started: { tone: "idle", word: "not started", rank: 3 },
};
const UNHEARD_MS = 2000;

const number = (value) => value.toLocaleString("en");
const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;
const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);
const shortened = (text, most) => (text.length > most ? `${text.slice(0, most - 1)}…` : text);
const roundTrip = (us) => `${(us / 1000).toFixed(us < 10000 ? 1 : 0)} ms`;
const clock = (unixMs) => new Date(unixMs).toISOString().slice(11, 19);
const dated = (unixMs) => `${new Date(unixMs).toISOString().slice(0, 10)} ${clock(unixMs)} UTC`;
const age = (ms) => span(Math.max(1000, ms - (ms % 1000)));
const isHeard = (instance) => instance.heard_ms_ago !== null && instance.heard_ms_ago < UNHEARD_MS;
const dutyOfPrimary = (writes) => (writes === "work" ? "accepts writes" : `writes ${WRITES[writes].word}`);
const hasProblem = (detail, kind) => detail.problems.some((problem) => problem.kind === kind);
const hasMoved = (change) => change.to !== null && change.to !== change.from;
// More than a new epoch of the same primary.
const isEvent = (change) => hasMoved(change) || ["first", "forced"].includes(change.reason);
const isPlanned = (change) => change.reason === "switchover" || change.intervention?.kind === "upgrade";

function span(ms) {
  if (ms < 1000) return `${ms} ms`;
  if (ms < 120000) return `${Math.floor(ms / 100) / 10} s`;
  if (ms < 7200000) return `${Math.floor(ms / 60000)} min`;
  return ms < 172800000 ? `${Math.floor(ms / 3600000)} h` : `${Math.floor(ms / 86400000)} days`;
}

function bytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const power = Math.min(Math.floor(Math.log2(Math.max(value, 1)) / 10), units.length - 1);
  return `${Math.floor(value / 1024 ** power)} ${units[power]}`;
}

// The last step of a series has only begun, so the one before it counts too.
function latest(values, worse) {
  const known = values.slice(-2).filter((ms) => ms !== null);
  return known.length ? worse(...known) : null;
}

function some(names) {
  return names.slice(0, 3).join(", ") + (names.length > 3 ? ` and ${number(names.length - 3)} more` : "");
}

function kindOfChange(change) {
  if (change.to === null) return "Election";
  if (!isEvent(change)) return "New epoch";
  if (change.reason === "first") return capital(change.intervention?.kind ?? "restore or upgrade");
  return { switchover: "Switchover", forced: "Manual failover" }[change.reason] ?? "Failover";
}

function resultOfChange(change) {
  if (change.to === null) return `No successor of ${change.from} is decided yet`;
  if (change.intervention?.kind === "upgrade") return `${change.to} runs PostgreSQL ${change.intervention.major}`;
  if (change.reason === "first") return `The database was replaced on ${change.to}`;
  return hasMoved(change) ? `${change.to} took over from ${change.from ?? "the old primary"}` : `${change.to} stayed primary`;
}

// What the loss of the primary's region would do to a group.
function regionLoss({ name, region_loss: loss }) {
  switch (loss.outcome) {
    case "failover": {
      const time = loss.outage_ms === null ? "" : ` in about ${(Math.ceil(loss.outage_ms / 100) / 10).toFixed(1)} s`;
      return { tone: "good", title: `${loss.region} takes over`, detail: `Automatic failover${time}.`, time };
    }
    case "union":
      return { tone: "good", title: "Other regions continue", detail: "Each region of the union has its own primary." };
    case "commits_wait":
      return { tone: "warn", title: "Commits would wait", detail: "No standby would be left to confirm them after the failover." };
    case "paused":
      return { tone: "warn", title: "Failover is paused", detail: `\`regent resume ${name}\` turns it on again.` };
    case "no_quorum":
      return { tone: "warn", title: "Manual failover", detail: "Too few voting nodes would be left. Writes would stop until you force a failover." };
    default:
      return { tone: "warn", title: "Writes would stop", detail: "No standby in another region could take over automatically." };
  }
}

// A lost primary must not look like a second one.
function roleOf(instance, group) {
  if (instance.role === null) return "unknown";
  const isEdge = instance.role === "standby" && instance.tags.no_promote && instance.tags.replicate_from;
  const role = isEdge ? "edge" : instance.role;
  const isReplaced = role === "primary" && instance.name !== group.decided_primary;
  if (role === "primary" && !isReplaced && !isHeard(instance) && group.writes === "unknown") return "primary, silent";
  return isHeard(instance) && !isReplaced ? role : `was ${role}`;
}

function placeOf(instance) {
  if (instance.tags.no_promote) return "never promoted";
  if (instance.why_not) return instance.why_not;
  const place = instance.place_in_succession;
  if (place === null) return "spare";
  return place === 1 ? "first candidate" : `candidate ${place}`;
}
