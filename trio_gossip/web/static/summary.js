// The top of the page, which answers "is anything wrong?"

const NAMES_LISTED = 5;
const PROBLEMS_SHOWN = 20; // from each source, so that many failing jobs cannot hide a failed member
const CARD_TITLES = { members: "Members", calls: "Calls", jobs: "Jobs", data: "Data", shared: "Data" };
const UNKNOWN = "left"; // the neutral tone of what could not be found out, which is not counted as a problem
const DATA_TROUBLES = ["no room", "overloaded", "skipping", "wrong clock"];
const TROUBLE_CARDS = { "waiting for hosts": "jobs" };
const TROUBLE_VERBS = { "no room": "has", "wrong clock": "has a", "silent host": "reports a", "wrong quorum": "reports a" };
const TRAFFIC = {
  encrypted: ["alive", "All traffic between this member and others is encrypted."],
  "partly encrypted": ["suspect", "This member has keys or TLS, but sends or accepts some plain traffic."],
  "not encrypted": ["suspect", "Anyone on the network can read and forge this member's traffic."],
  "private transport": ["alive", "Traffic has no keys or TLS, but its transport declares itself protected."],
};

// The latest problems from each source. Each is { card, tone, name, text }, and reads "name text".
const problems = { status: [], calls: [], jobs: [], data: [], members: [] };

const isCutOff = () => view.troubles.some(({ kind }) => kind === "cut off");

function listed(names) {
  const more = names.length - NAMES_LISTED;
  return names.slice(0, NAMES_LISTED).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

async function refreshStatus() {
  const status = await fetchJson("status");
  const wasCutOff = isCutOff();
  view.troubles = status.troubles;
  showBadge("ready", status.is_ready ? "ready" : "not ready", status.is_ready ? "alive" : "failed", status.cause ?? "");
  showBadge("traffic", status.traffic, ...TRAFFIC[status.traffic]);
  showLink();
  if (isCutOff() !== wasCutOff) show();
  view.keysMissing = status.keys_missing ?? "";
  showKeysMissing();
  showJobsCard();
  report("status", status);
  // No event tells that a member was forgotten.
  const gone = [...members.values()].filter((member) => !isActive(member));
  if (status.gone < gone.length) await refresh();
}

/** Show the card for shared state with the reason why it lacks keys, or hide it if it is just empty. */
function showKeysMissing() {
  const wasShown = !find("keys-missing").hidden;
  setText("keys-missing", `The keys are unknown, because ${view.keysMissing}. Any keys below are only those that it has so far.`);
  find("keys-missing").hidden = !view.keysMissing;
  if (wasShown || view.keysMissing) showSharedKeys();
}

function showBadge(id, text, tone, explanation) {
  setText(id, text);
  Object.assign(find(id), { className: `badge ${tone}`, title: explanation, hidden: false });
}

/** Replace the problems from one source with those that CONDITIONS finds in its data. */
function report(source, data) {
  problems[source] = CONDITIONS.filter((condition) => condition.source === source).flatMap(({ check }) => check(data));
  showSummary();
}

function seriousFirst(found) {
  return ["failed", "suspect", UNKNOWN].flatMap((wanted) => found.filter(({ tone }) => tone === wanted));
}

function verdictOf(all) {
  const count = all.filter(({ tone }) => tone !== UNKNOWN).length;
  if (count) return counted(count, "problem");
  return all.length ? `Not everything could be checked on ${view.local}` : `No problems seen by ${view.local}`;
}

function showSummary() {
  const all = Object.values(problems).flat();
  const shown = Object.values(problems).flatMap((found) => seriousFirst(found).slice(0, PROBLEMS_SHOWN));
  const sorted = seriousFirst(shown);
  // Without a connection, the page cannot know that nothing is wrong.
  find("summary").hidden = view.isGone !== false;
  find("summary").className = `card ${sorted[0]?.tone ?? "alive"}`;
  setText("verdict", verdictOf(all));
  setText("unseen", CONDITIONS.flatMap(({ unseen }) => unseen ?? []).join(", or "));
  find("caveat").hidden = all.length > 0;
  fill(find("trouble"), bounded(sorted, "more-trouble", { total: all.length }).map(makeProblem));
}

function makeProblem({ card, tone, name, text }) {
  const link = element("a");
  link.href = `#${card}`;
  const sentence = element("span");
  sentence.append(element("b", name), ` ${text}`);
  link.append(element("span", CARD_TITLES[card], "where"), sentence);
  const row = keyed(element("li", "", tone), card, name);
  row.append(link);
  return row;
}
