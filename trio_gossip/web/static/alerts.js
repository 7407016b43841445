// What the summary checks. The list has each alert of docs/deploy/alerts.yaml, which a test verifies.
// A condition is shown while it holds, whereas most alerts wait for some minutes.

const CERTIFICATE_DAYS = 14;
const UNSUCCESSFUL_SECONDS = 3600;

// `check` returns the problems in the latest data of a `source`. `unseen` is a condition that needs several members.
const CONDITIONS = [
  { alerts: ["GossipNotReady", "GossipNoQuorum"], source: "status", check: readinessProblems },
  {
    alerts: [
      "GossipIsolated", "GossipJobsWaitForHosts", "GossipQuorumHostSilent", "GossipWrongQuorum", "GossipHardToReach",
      "GossipSeedSilent", "GossipRefused", "GossipRefusing", "GossipNotSaving", "GossipFlushSkipsMember",
      "GossipWrongClock", "GossipMapsLackKeys", "GossipWritesOutrunLink", "GossipSlowProcess",
    ],
    source: "status",
    check: troubleProblems,
  },
  { alerts: ["GossipCertificateEnds"], source: "status", check: certificateProblems },
  { alerts: ["GossipJobRanTwice"], source: "status", check: rising("job_ran_twice", { within: 15 }, "jobs",
    'has seen a job with two runners in the last 15 minutes: search its log for "check its effects"') },
  { alerts: ["GossipKeysReturned"], source: "status", check: rising("state_returned", { within: 15 }, "data",
    'has seen old shared keys return in the last 15 minutes: search its log for "may have been deleted"') },
  { alerts: ["GossipBroadcastsLost"], source: "status", check: rising("broadcast_gone", { within: 10 }, "members",
    "has permanently missed broadcasts in the last 10 minutes") },
  { alerts: ["GossipReplicaFailing"], source: "status", check: rising("replica_exchange_failed", { within: 4, lasting: 10 }, "members",
    "keeps failing to exchange a replica: read its log before you restart any member") },
  { alerts: ["GossipSlowProcess"], source: "status", check: rising("loop_unresponsive", { within: 5, lasting: 10 }, "members",
    "has an event loop that keeps hanging: give it more CPU, or find what blocks it") },
  { alerts: ["GossipCallsFailing", "GossipCallsUnanswered", "GossipMemberFailsCalls"], source: "calls", check: ({ calls }) => callProblems(calls) },
  { alerts: ["GossipNotReady"], source: "calls", check: workerProblems },
  {
    alerts: ["GossipJobWithoutRunner", "GossipJobUnoffered", "GossipJobOverdue", "GossipJobFailing", "GossipJobRunsTwice"],
    source: "jobs",
    check: (jobs) => withoutHandOvers(jobs).flatMap(jobProblems),
  },
  { alerts: ["GossipMapsNearlyFull", "GossipSharedNearlyFull"], source: "data", check: dataProblems },
  { alerts: ["GossipTopicFailing"], source: "data", check: topicProblems },
  { alerts: ["GossipMemberFailed"], source: "members", check: memberProblems },
  { alerts: ["GossipSplit"], unseen: "whether the cluster is split" },
  { alerts: ["GossipMissing"], unseen: "whether a process has never joined" },
  { alerts: ["GossipKeysDiffer"], unseen: "whether a key rotation is incomplete" },
  { alerts: [], unseen: "whether a singleton job lost its last member before this one joined" },
  { alerts: [], source: "status", check: unknowns },
];

function ownProblem(card, tone, text) {
  return { card, tone, name: "This member", text };
}

/** Reword a member's sentence about itself, so that it can follow "This member". */
const withPronoun = (text) => text.replace(/^this member's /, "its ").replace(/^this member /, "it ");

/** Return why the member is not ready. For a lapse of the quorum, the trouble says more than the cause. */
const whyNotReady = ({ troubles, cause }) => troubles.find(({ kind }) => kind === "no quorum")?.text ?? cause;

function readinessProblems(status) {
  const why = whyNotReady(status);
  return why ? [ownProblem("members", "failed", `is not ready: ${withPronoun(why)}`)] : [];
}

/** A trouble that is the cause of not being ready, such as a wrong key, is no second problem. */
function troubleProblems(status) {
  const why = whyNotReady(status) ?? "";
  return status.troubles.filter(({ text }) => !why.includes(text)).map(({ kind, text }) => {
    const card = DATA_TROUBLES.includes(kind) ? "data" : TROUBLE_CARDS[kind] ?? "members";
    return ownProblem(card, kind === "cut off" ? "failed" : "suspect", `${TROUBLE_VERBS[kind] ?? "is"} ${kind}: ${withPronoun(text)}`);
  });
}

function certificateProblems({ certificate_seconds_left: secondsLeft }) {
  return Object.entries(secondsLeft).filter(([, seconds]) => seconds < CERTIFICATE_DAYS * 86400).map(([name, seconds]) => {
    if (seconds <= 0) return ownProblem("members", "failed", `has a certificate (${name}) that has expired`);
    return ownProblem("members", "suspect", `has a certificate (${name}) that expires within ${counted(Math.ceil(seconds / 86400), "day")}`);
  });
}

/** Make a check for a counter that has risen `within` some minutes, at each of the last `lasting` minutes too. */
function rising(counter, { within, lasting = 0 }, card, text) {
  return ({ rises }) => {
    const minutes = (rises[counter] ?? []).map((seconds) => seconds / 60);
    for (let ago = 0; ago <= lasting; ago += 1) {
      if (!minutes.some((age) => age >= ago && age < ago + within)) return [];
    }
    return [ownProblem(card, "suspect", text)];
  };
}

/** Leave out the jobs that have begun to wait since the last poll: each deploy makes jobs wait for a moment. */
function withoutHandOvers(jobs) {
  const idOf = (job) => JSON.stringify([job.key, job.tag]);
  const isWaiting = (job) => job.state === "waiting";
  const before = view.waitingJobs;
  view.waitingJobs = new Set(jobs.filter(isWaiting).map(idOf));
  if (before === null) return jobs; // they may have waited for long
  return jobs.filter((job) => job.problem || !isWaiting(job) || before.has(idOf(job)));
}

function workerProblems({ missing }) {
  return missing.length ? [{ card: "calls", tone: "suspect", name: listed(missing), text: "gave no figures" }] : [];
}

/** Say what the page could not find out. */
function unknowns({ keys_missing: keysMissing }) {
  return keysMissing ? [{ card: "shared", tone: UNKNOWN, name: "Keys and jobs", text: `are unknown, because ${keysMissing}` }] : [];
}
