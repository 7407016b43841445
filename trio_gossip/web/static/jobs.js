// The card for jobs.

const JOB_TONES = { waiting: "suspect", running: "alive", scheduled: "alive", done: "left", unoffered: "suspect" };
const JOB_PROBLEMS = ["two runners", "overdue", "failing"];

/** Fetch and render the jobs. The member sends those that need attention first. */
async function refreshJobs() {
  const { jobs: known, orphans = [] } = await fetchJson("jobs"); // the previous release tells no orphans
  const jobs = [...known.filter(({ problem }) => problem), ...orphans, ...known.filter(({ problem }) => !problem)].map(asShown);
  const counts = [...Object.keys(JOB_TONES), ...JOB_PROBLEMS]
    .map((word) => [jobs.filter((job) => job.state === word || job.problem === word).length, word])
    .filter(([count]) => count).map((pair) => pair.join(" "));
  setText("job-counts", counts.join(", "));
  view.jobs = jobs;
  showJobsCard();
  listJobs();
  report("jobs", jobs);
}

function showJobsCard() {
  find("jobs").hidden = !view.jobs.length && !view.keysMissing;
  find("jobs-missing").hidden = !view.keysMissing;
  find("job-rows").closest("table").hidden = !view.jobs.length;
}

/** Render the jobs that match their search box. A tag finds those that members with it offer or run. */
function listJobs() {
  const { jobs } = view;
  const wanted = find("search-jobs").value.trim();
  const tagged = new Set([...members.values()].filter((member) => tagsOf(member).includes(wanted)).map(({ name }) => name));
  const isOfTagged = (job) => job.offers.some((name) => tagged.has(name)) || job.runners.some(({ name }) => tagged.has(name));
  const text = (job) => [
    job.key, job.tag, job.state, stateOf(job), scheduleOf(job), job.wait_reason,
    job.last_outcome, job.last_error, job.last_message, job.last_member, ...runnersOf(job),
  ].join(" ");
  const found = jobs.filter((job) => isOfTagged(job) || text(job).toLowerCase().includes(wanted.toLowerCase()));
  const shown = bounded(found, "more-jobs", {
    advice: "search above for a key or a runner",
    filtered: jobs.length - found.length,
    noun: "job",
  });
  fill(find("job-rows"), shown.flatMap(makeJobRows));
}

function jobProblems(job) {
  const about = { card: "jobs", name: job.key };
  if (job.last_member) {
    const text = `has lost its last member, ${brief(job.last_member)}. The page cannot tell whether the job was removed on purpose: if so, "trio-gossip jobs forget" clears this`;
    return [{ ...about, tone: UNKNOWN, text }];
  }
  if (job.state === "unoffered") return [{ ...about, tone: "failed", text: `is ${job.problem ?? "not done"}, and no member offers it` }];
  if (!job.problem && job.state === "waiting") return [{ ...about, tone: "suspect", text: "has no runner" }];
  if (!job.problem && job.unsuccessful_seconds > UNSUCCESSFUL_SECONDS) return [{ ...about, tone: "suspect", text: "has not succeeded since a run was interrupted or missed" }];
  if (!job.problem) return [];
  const what = job.problem === "two runners" ? "has two runners" : `is ${job.problem}`;
  return [{ ...about, tone: "failed", text: [what, ...causesOf(job)].join("; ") }];
}

/** Call a job "scheduled" between its runs. */
function asShown(job) {
  const state = job.state === "running" && job.is_idle ? "scheduled" : job.state;
  return { ...job, state };
}

const isRunning = (job) => job.state === "running";
const runnersOf = (job) => job.runners.map(({ name }) => name);
const scheduleOf = (job) => job.schedule && `${job.schedule} (${job.zone})`;
const stateOf = (job) => (job.problem && isRunning(job) ? `running, ${job.problem}` : job.problem ?? job.state);

/** Describe the run that is in progress, if there is one. */
function runOf(job) {
  if (!isRunning(job) || !job.last_start) return null;
  return `running on ${brief(listed(runnersOf(job)))} since ${momentOf(job.last_start)}`;
}

/** Build a job's table row, and a second one with its schedule and its last outcome, error and success. */
function makeJobRows(job) {
  const key = element("td", job.tag ? `${job.key} ` : job.key);
  if (job.tag) key.append(element("span", job.tag, "tag"));
  const runners = element("td", "", "runners");
  runners.append(...job.runners.map(({ name }) => element("div", view.short.get(name) ?? name)));
  runners.title = runnersOf(job).join(", ");
  const offers = element("td", job.offers.length, "number");
  offers.title = job.offers.join(", ");
  const row = keyed(element("tr", "", job.problem ? "failed" : JOB_TONES[job.state]), job.key, job.tag);
  const state = element("td", stateOf(job), "state");
  const lastRun = isRunning(job) ? makeCell("Last run", "in progress", "moment") : makeMoment("Last run", job.last_start);
  row.append(key, state, runners, lastRun, makeMoment("Next due", job.next_due, true), offers);
  const notes = Object.entries({
    schedule: scheduleOf(job),
    run: runOf(job),
    orphan: job.last_member && `offered by ${brief(job.last_member)} until ${momentOf(job.offered_until)}`,
    wait: job.wait_reason && `waits, because ${job.wait_reason}`,
    outcome: outcomeOf(job),
    error: job.last_error && `last error: ${[job.last_error, job.last_message].filter(Boolean).join(": ")}`,
    success: job.last_success && `last success: ${momentOf(job.last_success)}`,
  }).filter(([, text]) => text);
  if (!notes.length) return [row];
  const note = keyed(element("tr", "", "note"), job.key, job.tag, "note");
  const cell = element("td");
  cell.colSpan = 6;
  cell.append(...notes.map(([kind, text]) => keyed(element("div", text), kind)));
  note.append(cell);
  row.classList.add("ended");
  return [row, note];
}

function makeMoment(heading, seconds, mayBeAhead = false) {
  const cell = makeCell(heading, "", "moment");
  if (seconds === null) return cell;
  const { clock, distance } = partsOf(seconds, mayBeAhead);
  cell.append(distance, ...clock.map((text) => element("small", text)));
  return cell;
}

/** Say why a job fails. A timeout raises no error, so any error is that of an earlier run. */
function causesOf(job) {
  if (job.problem === "overdue" && runOf(job)) return [`still ${runOf(job)}`];
  if (job.last_outcome === "timed out") return [outcomeOf(job)];
  return job.last_error ? [`last error: ${job.last_error}`] : [];
}

function outcomeOf(job) {
  const seconds = job.last_duration;
  const took = seconds === null ? "" : ` after ${seconds.toFixed(seconds >= 10 ? 0 : 2)} s`;
  const failures = job.failures > 1 ? `${job.failures} failures` : null;
  const which = isRunning(job) ? "previous" : "last";
  return [job.last_outcome && `${which} run: ${job.last_outcome}${took}`, failures].filter(Boolean).join(", ");
}
