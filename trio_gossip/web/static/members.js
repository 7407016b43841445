// The list of members, and the chosen member.

const STATES = ["alive", "suspect", "failed", "left"];
const AGES_MS = 1000;

async function refresh() {
  const askedAt = performance.now();
  const body = await fetchJson("members");
  view.local = body.local;
  view.responders.add(body.local);
  document.title = body.cluster || "trio-gossip";
  setText("title", document.title);
  setText("seen-by", `as seen by ${body.local}`);

  // Events have their own connection, so a newer one can overtake the response.
  const isOvertaken = (name) => lastEventAt(name) >= askedAt;
  const names = new Set(body.members.map((member) => member.name));
  for (const name of [...members.keys()]) {
    if (!names.has(name) && !isOvertaken(name)) members.delete(name);
  }
  for (const member of body.members) {
    if (!isOvertaken(member.name)) update(member);
  }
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
  const row = keyed(element("tr", "", kind), member.name);
  const name = element("td");
  name.append(element("button", view.short.get(member.name)));
  name.title = member.name;
  const tags = element("td");
  tags.append(...tagsOf(member).map(makeTag));
  if (!member.tags && member.meta) tags.append(element("span", member.meta, "tag"));
  row.append(name, element("td", member.state, "state"), element("td", member.address), tags,
    element("td", member.version ?? "", "number"), element("td", roundTripOf(member), "number"));
  const rows = [row];
  if (member.since) {
    const cell = element("td");
    cell.colSpan = 6;
    cell.append(element("b", `${member.state} since ${momentOf(member.since)}`), `: ${brief(member.why)}`);
    row.classList.add("ended");
    rows.push(keyed(element("tr", "", `note ${kind}`), member.name, "note"));
    rows[1].append(cell);
  }
  for (const each of rows) each.addEventListener("click", (event) => handleRowClick(event, member.name));
  return rows;
}

function roundTripOf(member) {
  const isKnown = isActive(member) && typeof member.round_trip === "number";
  return isKnown ? `${(member.round_trip * 1000).toFixed(1)} ms` : "";
}

/** Redraw the list if it has an age such as "5 s ago", which changes without an event. */
function advanceAges() {
  if (!document.hidden && find("rows").querySelector(".note")) list();
}

function handleRowClick(event, name) {
  // Selecting text with the mouse ends in a click too, which must not scroll the text away.
  const isSelecting = !getSelection().isCollapsed && !event.target.closest("button");
  if (!isSelecting) choose(name);
}

/** Build a tag button. A click toggles filtering the members and their jobs by that tag. */
function makeTag(tag) {
  const made = keyed(element("button", tag, "tag"), tag);
  made.addEventListener("click", (event) => {
    event.stopPropagation();
    const wanted = find("filter").value === tag ? "" : tag;
    for (const id of ["filter", "search-jobs"]) find(id).value = wanted;
    list();
    listJobs();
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
  const row = keyed(element("tr", "", "group"), group, "group");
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
  const shown = bounded(found, "more", {
    advice: "search for a name, state or tag",
    filtered: all.length - found.length,
    noun: "member",
  });
  fill(find("rows"), [...new Set(shown.map(groupOf))].sort().flatMap((group) => [
    ...(group ? [makeHeading(group, found)] : []),
    ...shown.filter((member) => groupOf(member) === group).flatMap(makeRows),
  ]));
}

function show() {
  offerGroups();
  list();
  showFacts();
  const counts = Object.fromEntries(STATES.map((state) => [state, 0]));
  for (const member of members.values()) counts[member.state] += 1;
  fill(find("counts"), STATES.map((state) => {
    const item = element("li", "", state);
    item.append(element("b", counts[state]), state);
    return item;
  }));
  const active = counts.alive + counts.suspect;
  const caption = active === 1 ? "member active" : "members active";
  fill(find("middle"), [element("b", active), new Text(isCutOff() ? "Isolated: this list may be stale." : caption)]);
  report("members");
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

function choose(name) {
  view.chosen = name;
  list();
  find("detail").hidden = name === null;
  draw();
  if (name === null) return;
  setText("name", name);
  showFacts();
  // The response may never come, and another member's history must not stand under this name.
  fill(find("why"), [element("li", "not loaded yet", "none")]);
  showOwnKeys();
  // The card is above the list: off a phone's screen, and many presses of Tab away.
  find("close").focus({ preventScroll: true });
  find("detail").scrollIntoView({ block: "nearest" });
  refreshHistory().catch(reconnect);
}

/** Show the chosen member's columns in its card, because a phone's list has no room for them. */
function showFacts() {
  const member = members.get(view.chosen) ?? { state: "forgotten: it is no longer listed" };
  const facts = { State: member.state, Address: member.address, Version: member.version, "Round trip": roundTripOf(member) };
  const known = Object.entries(facts).filter(([, text]) => text);
  fill(find("facts"), known.flatMap(([term, text]) => [element("dt", term), element("dd", text)]));
}

function closeOnEscape({ key, target }) {
  if (key !== "Escape" || view.chosen === null) return;
  if (target.type === "search" && target.value) return; // the key empties the box first
  closeDetail();
}

/** Close the chosen member's card, and return to its place in the list, or to the list if it has none. */
function closeDetail() {
  const button = find("rows").querySelector(".chosen button");
  choose(null);
  (button ?? find("members")).focus();
}

async function refreshHistory() {
  const name = view.chosen;
  if (name === null) return;
  const body = await fetchJson(`explain?name=${encodeURIComponent(name)}`);
  if (view.chosen !== name) return;
  fill(find("why"), body.lines.map((line) => element("li", brief(line.trim()))));
}
