// The card for calls, which covers all workers that share the page's address.

const SVG = "http://www.w3.org/2000/svg";
const BAR_MIN = 0.08; // of the plot's height, so that one error among thousands of calls is visible
const OPEN_SECONDS_MIN = 1; // younger open calls are not shown, or a busy name's row would flicker
const MINUTE_SECONDS = 60;
const ENDINGS = { raised: "raised an error", timed_out: "timed out", withdrawn: "was cancelled by its caller" };

const callName = (call) => call.name ?? "(other names)";

/** Fetch and render the calls. The member sends the failing ones first. */
async function refreshCalls() {
  const { calls, workers, missing, bucket_seconds: bucketSeconds } = await fetchJson("calls");
  find("calls").hidden = !calls.length && !missing.length;
  find("call-table").hidden = !calls.length;
  setText("call-scope", workers.length > 1 ? `last minute, ${workers.length} workers` : "last minute");
  find("call-scope").title = workers.join(", ");
  const shown = bounded(calls, "more-calls", { advice: "/calls lists them all" });
  fill(find("call-rows"), shown.map((call) => makeCallRow(call, bucketSeconds)));
  find("call-missing").hidden = !missing.length;
  setText("call-missing", `No figures from ${missing.join(", ")}.`);
  report("calls", { calls, missing });
}

/** Return one problem for each failing name, also if it fails both as made and as served. */
function callProblems(calls) {
  const failing = calls.filter((call) => call.is_failing);
  return [...new Set(failing.map(callName))].map((name) => {
    const sides = failing.filter((call) => callName(call) === name);
    return { card: "calls", tone: "failed", name, text: describeFailure(sides) };
  });
}

/** Say how a name fails, given its failing rows. */
function describeFailure(sides) {
  const unanswered = sides.find((call) => call.is_unanswered);
  const members = [...new Set(sides.flatMap((call) => call.failing_members))].sort();
  const shares = sides.filter((call) => call.error_share).map((call) => `${percent(call.error_share)} of calls ${call.side}`);
  const clauses = [];
  if (shares.length) clauses.push(`fails in ${shares.join(" and ")}`);
  if (unanswered) {
    const outcome = unanswered.last_unanswered;
    clauses.push(`gets no answers: the last call ${ENDINGS[outcome] ?? `was ${outcome}`}`);
  }
  if (members.length) clauses.push(`fails every call at ${listed(members)}`);
  // An old error does not explain this failure. The side that serves a call knows what its handler raised.
  const recent = sides.filter((call) => call.last_error && call.last_error_seconds_ago < MINUTE_SECONDS);
  const failedLast = recent.find((call) => call.side === "served") ?? recent[0];
  if (failedLast) clauses.push(`last error: ${failedLast.last_error}`);
  return clauses.join("; ");
}

function makeCallRow(call, bucketSeconds) {
  const name = element("td", "", "call");
  name.append(element("b", callName(call)), " ", element("span", call.side, "tag"));
  if (call.last_error) {
    const { distance } = partsOf(Date.now() / 1000 - call.last_error_seconds_ago);
    name.append(element("small", `${call.last_error}, ${distance}`));
  }
  if (call.failing_members.length) name.append(element("small", `fails at ${listed(call.failing_members)}`));
  if (call.oldest_open_seconds >= OPEN_SECONDS_MIN) {
    const { distance } = partsOf(Date.now() / 1000 - call.oldest_open_seconds);
    name.append(element("small", `${counted(call.open_calls, "call")} open, the oldest began ${distance}`));
  }
  const plot = element("td", "", "plot");
  const history = call.history.map((bucket, at) => ({ ...bucket, withdrawn: call.withdrawn_history[at] }));
  plot.append(makePlot(history, bucketSeconds));
  const figure = (heading, value, format, kind = "") => makeCell(heading, value === null ? "–" : format(value), `figure ${value ? kind : "none"}`);
  const row = keyed(element("tr", "", callTone(call)), call.name, call.side);
  row.append(
    name,
    plot,
    figure("Rate", call.rate, perSecond),
    figure("Errors", call.error_share, percent, "errors"),
    figure("Refused", call.refusal_rate, perSecond),
    figure("Median", call.latency_median, duration),
    figure("p99", call.latency_p99, duration),
    figure("Streams", call.open_streams, String),
  );
  return row;
}

/** Choose a row's colour. A name whose calls are all refused has no errors, but is not idle. */
function callTone(call) {
  if (call.is_failing) return "failed";
  if (call.refusal_rate && !call.rate) return "suspect";
  return call.rate || call.open_streams ? "alive" : "absent";
}

const perSecond = (rate) => `${rounded(rate).toLocaleString("en")}/s`;
const duration = (seconds) => (seconds >= 1 ? `${rounded(seconds)} s` : `${rounded(seconds * 1000)} ms`);

/** Build a plot with a bar for each bucket: errors at the bottom, then answers, withdrawn calls and refusals. */
function makePlot(history, bucketSeconds) {
  const plot = document.createElementNS(SVG, "svg");
  plot.setAttribute("viewBox", `0 0 ${history.length} 1`);
  plot.setAttribute("preserveAspectRatio", "none");
  plot.setAttribute("role", "img");
  const total = (field) => history.reduce((sum, bucket) => sum + bucket[field], 0);
  const title = document.createElementNS(SVG, "title");
  const totals = [counted(total("calls"), "call"), counted(total("errors"), "error"), counted(total("refusals"), "refusal")];
  if (total("withdrawn")) totals.push(counted(total("withdrawn"), "withdrawn call"));
  title.textContent = `${totals.join(", ")} in ${rounded((history.length * bucketSeconds) / 60)} minutes`;
  plot.append(title);
  const highest = Math.max(...history.map(({ calls, refusals }) => calls + refusals));
  history.forEach(({ calls, errors, refusals, withdrawn }, at) => {
    // Each bar starts at the bottom, and covers the lower part of the one before.
    if (refusals) plot.append(makeBar(at, (calls + refusals) / highest, "refusals"));
    if (withdrawn) plot.append(makeBar(at, calls / highest, "withdrawn"));
    if (calls > withdrawn + errors) plot.append(makeBar(at, (calls - withdrawn) / highest, "answers"));
    if (errors) plot.append(makeBar(at, errors / highest, "errors"));
  });
  return plot;
}

function makeBar(at, share, kind) {
  const bar = document.createElementNS(SVG, "rect");
  const height = Math.max(share, BAR_MIN);
  const attributes = { x: at + 0.1, width: 0.8, y: 1 - height, height, class: kind };
  for (const [name, value] of Object.entries(attributes)) bar.setAttribute(name, value);
  return bar;
}
