// The runbook, which comes with the page as Markdown, and the problems with their fixes from it.

// The most problems of one kind in the list, since a lost region has the same ones in each group.
const OF_A_KIND = 2;

const anchorOf = (heading) => heading.toLowerCase().replace(/[^\w -]/g, "").replaceAll(" ", "-");
const cellsOf = (line) => line.split(/(?<!\\)\|/).slice(1, -1).map((cell) => cell.trim().replaceAll("\\|", "|"));

const RUNBOOK = byId("runbook-source").textContent.split(/^##? /m).slice(1).map((text) => {
  const [heading, ...blocks] = text.trim().split(/\n\n+/);
  return { heading, anchor: anchorOf(heading), blocks };
});

// The rest of the manual is not on the node, so a link to it becomes its path.
function inline(text) {
  return text.split(/(`[^`]+`|\*\*.+?\*\*|\[[^\]]+\]\([^)]+\))/).map((part, index) => {
    if (index % 2 === 0) return part;
    if (part.startsWith("`")) return withCode(part);
    if (part.startsWith("*")) return make("strong", {}, inline(part.slice(2, -2)));
    const [label, target] = part.slice(1, -1).split("](");
    if (target.startsWith("#")) return make("a", { href: `#runbook/${target.slice(1)}` }, withCode(label));
    return [withCode(label), quiet(` (${`docs/${target}`.replace("docs/../", "")})`)];
  });
}

function markdown(block) {
  const lines = block.split("\n");
  if (block.startsWith("|")) return table(cellsOf(lines[0]), lines.slice(2).map((line) => cellsOf(line).map(inline)));
  if (block.startsWith("```")) return make("pre", {}, lines.slice(1, -1).join("\n"));
  return lines.map((line) => make("p", {}, inline(line.replace(/^(>|#+) /, ""))));
}

function runbook() {
  return RUNBOOK.map(({ heading, anchor, blocks }) =>
    make("section", {}, make("h2", { id: `runbook/${anchor}`, tabindex: -1 }, heading), blocks.map(markdown)));
}

// The row of a kind, or else the first paragraph that names it.
function fixOf(kind) {
  const lines = RUNBOOK.flatMap((entry) => entry.blocks.flatMap((block) => block.split("\n")).map((line) => ({ entry, line })));
  const naming = lines.filter(({ line }) => line.includes(`\`${kind}\``));
  const row = naming.find(({ line }) => cellsOf(line)[0]?.includes(`\`${kind}\``));
  if (row) return { entry: row.entry, text: cellsOf(row.line).slice(1).join(" ") };
  return { entry: naming[0]?.entry ?? RUNBOOK[0], text: naming[0]?.line ?? "" };
}

function fixParagraph({ entry, text }) {
  return make("p", { class: "fix" }, inline(text), " ", make("a", { href: `#runbook/${entry.anchor}` }, `Runbook: ${entry.heading}`));
}

function problemItem(kind, mark, lines, furtherFix = null) {
  return make("details", { "data-key": kind },
    make("summary", {}, mark, make("span", { class: "lines" }, lines.map((line) => make("span", {}, line))), make("span", { class: "more" }, "How to fix")),
    fixParagraph(fixOf(kind)), furtherFix);
}

// The page of one group does not repeat its name.
function problemLine(problem, { at_unix_ms: now }, detail) {
  return [
    withCode(detail && problem.group ? problem.text.slice(`${problem.group}: `.length) : problem.text), " ",
    make("small", { class: "quiet" }, problem.kind, problem.since_unix_ms === null ? "" : `, for ${age(now - problem.since_unix_ms)}`),
  ];
}

function lostRegions(picture) {
  return [...new Set(picture.nodes.map((node) => node.region))].filter((name) => !picture.regions[name].is_reached);
}

function causeItem(cause, picture, detail) {
  const { head, command, command_if: condition } = cause;
  const isOutage = head.kind === "node_unreachable" && lostRegions(picture).length > 0;
  const mark = isOutage ? badge("bad", "Outage") : badge(head.kind === "split_brain_possible" ? "bad" : "warn", "Problem");
  const kinds = [...groupBy(cause.consequences, (problem) => problem.kind).values()];
  const shown = kinds.flatMap((problems) => (detail ? problems : problems.slice(0, OF_A_KIND)));
  const lines = shown.map((problem) => make("details", {}, make("summary", {}, problemLine(problem, picture, detail)), fixParagraph(fixOf(problem.kind))));
  if (cause.consequence_count > shown.length) lines.push(`and ${number(cause.consequence_count - shown.length)} more like these`);
  const entry = RUNBOOK.find(({ heading }) => heading === "RegentRegionLost");
  return box("cause",
    problemItem(head.kind, mark, [problemLine(head, picture, detail)], isOutage ? fixParagraph({ entry, text: entry.blocks[1] }) : null),
    command && box("next", condition ? `If ${condition}, run:` : "Run:", make("pre", {}, command)),
    lines.length ? box("consequences", lines) : null);
}

// With `detail`, those of the nodes and all of that group.
function problemLists(picture, detail) {
  const { causes } = detail ?? picture;
  const lists = { urgent: causes.map((cause) => causeItem(cause, picture, detail)), notes: [] };
  if (!detail && picture.problem_count > causes.length) lists.urgent.push(quiet(`and ${number(picture.problem_count - causes.length)} more like these`));
  const all = detail ? [...detail.problems, ...picture.problems.filter((problem) => problem.group === null)] : picture.problems;
  // Data loss is always at the top of the page: with the last change, or else here.
  const isLossShown = detail?.changes.find(isEvent)?.left_behind.some((tail) => tail.commits > 0);
  for (const [kind, notes] of groupBy(all.filter((problem) => problem.degree === "note"), (note) => note.kind)) {
    const lines = (detail ? notes : notes.slice(0, OF_A_KIND)).map((note) => problemLine(note, picture, detail));
    const total = detail ? notes.length : picture.problems_by_kind[kind];
    if (total > lines.length) lines.push(quiet(`and ${number(total - lines.length)} more like this`));
    const isLoss = kind === "commits_lost";
    lists[isLoss && !isLossShown ? "urgent" : "notes"].push(problemItem(kind, isLoss ? badge("bad", "Data loss") : badge("idle", "Note"), lines));
  }
  return lists;
}
