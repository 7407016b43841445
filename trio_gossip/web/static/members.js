// The list of members, the chosen member, and the keys of state.

const STATES = ["alive", "suspect", "failed", "left"];

async function refresh() {
  const body = await fetchJson("members");
  view.local = body.local;
  find("title").textContent = document.title = body.cluster || "trio-gossip";
  find("seen-by").textContent = `as seen by ${body.local}`;
  const names = new Set(body.members.map((member) => member.name));
  for (const name of [...members.keys()]) if (!names.has(name)) members.delete(name);
  for (const member of body.members) update(member);
  show();
}

function update(member) {
  const before = members.get(member.name) || {};
  members.set(member.name, { round_trip: before.round_trip, ...member });
}

const isActive = (member) => member.state === "alive" || member.state === "suspect";

/** Build a member's table row. A failed or left member gets a second row with time and reason. */
function makeRows(member) {
  const kind = `${member.state}${member.name === view.chosen ? " chosen" : ""}`;
  const row = element("tr", "", kind);
  const name = element("td");
  name.append(element("button", view.short.get(member.name)));
  name.title = member.name;
  const tags = element("td");
  tags.append(...tagsOf(member).map(makeTag));
  if (!member.tags && member.meta) tags.append(element("span", member.meta, "tag"));
  const known = isActive(member) && typeof member.round_trip === "number";
  const time = known ? `${(member.round_trip * 1000).toFixed(1)} ms` : "";
  row.append(name, element("td", member.state, "state"), element("td", member.address), tags,
    element("td", member.version ?? "", "number"), element("td", time, "number"));
  const rows = [row];
  if (member.since) {
    const cell = element("td");
    cell.colSpan = 6;
    cell.append(element("b", `${member.state} since ${momentOf(member.since)}`), `: ${brief(member.why)}`);
    row.classList.add("ended");
    rows.push(element("tr", "", `note ${kind}`));
    rows[1].append(cell);
  }
  for (const each of rows) each.addEventListener("click", () => choose(member.name));
  return rows;
}

/** Build a tag button. A click toggles filtering by that tag. */
function makeTag(tag) {
  const made = element("button", tag, "tag");
  made.addEventListener("click", (event) => {
    event.stopPropagation();
    find("filter").value = find("filter").value === tag ? "" : tag;
    list();
  });
  return made;
}

function tagsOf(member) {
  return Object.entries(member.tags || {}).map((pair) => pair.join("="));
}

function matches(member, wanted) {
  const texts = [member.name, member.state, member.address, ...tagsOf(member)];
  return texts.join(" ").toLowerCase().includes(wanted);
}

/** Fill the grouping menu with all tag names, keeping the current selection. */
function offerGroups() {
  const select = find("group");
  const chosen = select.value;
  const names = [...members.values()].flatMap((member) => Object.keys(member.tags || {}));
  const offered = [...new Set(["", chosen, ...names])].sort();
  select.hidden = offered.length < 2;
  if (JSON.stringify(offered) === JSON.stringify([...select.options].map((each) => each.value))) return;
  select.replaceChildren(...offered.map((name) => new Option(name ? `by ${name}` : "no groups", name)));
  select.value = chosen;
}

function groupOf(member) {
  const name = find("group").value;
  if (!name) return "";
  return Object.hasOwn(member.tags || {}, name) ? `${name}=${member.tags[name]}` : `without ${name}`;
}

function makeHeading(group, found) {
  const inside = found.filter((member) => groupOf(member) === group && member.state !== "left");
  const cell = element("th", `${group}: ${inside.filter(isActive).length} of ${inside.length} active`);
  cell.colSpan = 6;
  const row = element("tr", "", "group");
  row.append(cell);
  return row;
}

/** Render the member list, suspect and failed members first, up to ROWS_SHOWN rows. */
function list() {
  const rank = { suspect: 0, failed: 1, alive: 2, left: 3 };
  const wanted = find("filter").value.trim();
  const all = [...members.values()];
  view.short = shortened([...members.keys()], 24, 9);
  // A complete tag matches exactly: "zone=a" does not match "zone=ab".
  let found = wanted.includes("=") ? all.filter((member) => tagsOf(member).includes(wanted)) : [];
  if (!found.length) found = all.filter((member) => !wanted || matches(member, wanted.toLowerCase()));
  found.sort((one, other) => rank[one.state] - rank[other.state]
    || (other.since ?? 0) - (one.since ?? 0) || (one.name < other.name ? -1 : 1));
  const shown = found.slice(0, ROWS_SHOWN);
  find("rows").replaceChildren(...[...new Set(shown.map(groupOf))].sort().flatMap((group) => [
    ...(group ? [makeHeading(group, found)] : []),
    ...shown.filter((member) => groupOf(member) === group).flatMap(makeRows),
  ]));
  const more = found.length - ROWS_SHOWN;
  find("more").textContent = more > 0 ? `and ${more} more; search for a name, state or tag` : "";
}

function show() {
  offerGroups();
  list();
  const counts = Object.fromEntries(STATES.map((state) => [state, 0]));
  for (const member of members.values()) counts[member.state] += 1;
  find("counts").replaceChildren(...STATES.map((state) => {
    const item = element("li", "", state);
    item.append(element("b", counts[state]), state);
    return item;
  }));
  const here = element("b", counts.alive + counts.suspect);
  find("middle").replaceChildren(here, isCutOff() ? "Isolated: this list may be stale." : "members active");
  report("members", memberProblems());
  draw();
}

function memberProblems() {
  return ["failed", "suspect"].flatMap((state) => {
    const names = [...members.values()].filter((member) => member.state === state).map(({ name }) => brief(name));
    if (!names.length) return [];
    return [{ card: "members", tone: state, name: `${counted(names.length, "member")} ${state}:`, text: listed(names) }];
  });
}

// -- one member -------------------------------------------------------------------------

async function choose(name) {
  view.chosen = name;
  list();
  find("detail").hidden = name === null;
  draw();
  if (name === null) return;
  find("name").textContent = name;
  showKeys();
  const body = await fetchJson(`explain?name=${encodeURIComponent(name)}`);
  if (view.chosen !== name) return;
  find("why").replaceChildren(...body.lines.map((line) => element("li", brief(line.trim()))));
}

function showKeys() {
  const own = [...keys.state.values()].filter((item) => item.owner === view.chosen);
  fillKeys(find("own"), own);
  fillKeys(find("keys"), [...keys.shared.values()]);
  find("shared").hidden = !keys.shared.size;
}

function fillKeys(list, items) {
  items.sort((one, other) => (one.key < other.key ? -1 : 1));
  const pairs = items.flatMap(({ key, value }) => [element("dt", key), element("dd", value)]);
  list.replaceChildren(...(pairs.length ? pairs : [element("dd", "none", "none")]));
}
