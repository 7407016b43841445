"use strict";
// What all parts of the live page share. The server joins the scripts into one, with this first.
// Data from the network is always inserted as text, never as markup.

// Made once, because toLocaleTimeString would build a format for each row, which is slow.
const CLOCK = new Intl.DateTimeFormat([], { hour: "numeric", minute: "numeric", second: "numeric", timeZoneName: "short" });
const TIMEOUT_MS = 5000; // a stopped process keeps its connections open, but never responds
const TICK_MS = 500;

const find = (id) => document.getElementById(id);
const members = new Map(); // name -> member record
const eventTimes = new Map(); // name -> time of its last event
const requests = new Set(); // the AbortController of each request in progress
const lastEventAt = (name) => eventTimes.get(name) ?? -Infinity;
const view = {
  chosen: null, // the name of the member whose card is open
  places: [],
  drawing: false,
  local: "", // the name of the member that responded last
  waitingJobs: null, // those of the last poll
  troubles: [],
  keysMissing: "", // why the member has not had the cluster's keys
  jobs: [],
  short: new Map(),
  source: null, // the stream
  heardAt: -Infinity, // the time of its last event
  responders: new Set(), // the names of the members that have responded since it was opened
  isGone: null, // null while the page connects, and does not know yet
  failures: 0, // the attempts to connect that have failed in a row
  goneSince: "",
  cause: "", // "refused", "silent", "responds", or empty while it is unknown
  tickedAt: Date.now(),
  hasLoaded: false,
  retry: null, // a timer
  replay: null, // a timer
};

function element(kind, text = "", className = "") {
  const made = document.createElement(kind);
  made.textContent = text;
  if (className) made.className = className;
  return made;
}

async function fetchJson(path) {
  const request = new AbortController();
  // Time is counted in ticks, so that a page that was busy or asleep does not blame the member.
  let waited = 0;
  const timer = setInterval(() => {
    waited += TICK_MS;
    if (waited >= TIMEOUT_MS) request.abort(new DOMException(path, "TimeoutError"));
  }, TICK_MS);
  requests.add(request);
  try {
    const response = await fetch(path, { cache: "no-store", signal: request.signal });
    if (!response.ok) throw new Error(`${path}: ${response.status}`, { cause: response.status });
    return await response.json();
  } catch (error) {
    throw request.signal.reason ?? error; // some browsers report every abort as an AbortError
  } finally {
    clearInterval(timer);
    requests.delete(request);
  }
}

/** Build a cell. A narrow table has no head, and shows `heading` in the cell. */
function makeCell(heading, text, className) {
  const cell = element("td", text, className);
  cell.dataset.heading = heading;
  return cell;
}

/** Format a share from 0 to 1. Only nothing at all reads "0 %". */
function percent(share) {
  if (share > 0 && share < 0.001) return "< 0.1 %";
  return `${Number((100 * share).toFixed(share < 0.1 ? 1 : 0))} %`;
}

const rounded = (number) => (number >= 10 ? Math.round(number) : Number(number.toPrecision(2)));
const counted = (count, noun) => `${count.toLocaleString("en")} ${noun}${count === 1 ? "" : "s"}`;

// -- times ------------------------------------------------------------------------------

/** Describe a moment by its distance from now and by the clock, with the date unless it is today. */
function partsOf(seconds, mayBeAhead = false) {
  const moment = new Date(seconds * 1000);
  const isToday = moment.toDateString() === new Date().toDateString();
  const past = Date.now() / 1000 - seconds;
  const isAhead = mayBeAhead && past < 0;
  const age = isAhead ? -past : Math.max(past, 0);
  const [size, unit] = [[86400, "days"], [3600, "h"], [60, "min"]]
    .find(([length]) => age >= 2 * length) ?? [1, "s"];
  const clock = [...(isToday ? [] : [moment.toLocaleDateString()]), CLOCK.format(moment)];
  const span = `${Math.floor(age / size)} ${unit}`;
  return { clock, distance: isAhead ? `in ${span}` : `${span} ago` };
}

function momentOf(seconds) {
  const { clock, distance } = partsOf(seconds);
  return `${clock.join(", ")} (${distance})`;
}

// -- long names -------------------------------------------------------------------------

/**
 * Map each name to an abbreviation of about `room` characters, unique if possible. Orchestrators give
 * names a common prefix, so keep `head` characters of it and then the last part in which they differ.
 */
function shortened(names, room, head) {
  const kept = room - head - 1;
  const cut = (name, back) => {
    if (name.length <= room) return name;
    const end = Math.max(name.length - back, head + kept);
    return `${name.slice(0, head)}…${name.slice(end - kept, end)}${end < name.length ? "…" : ""}`;
  };
  const longest = names.reduce((most, name) => Math.max(most, name.length), 0);
  let [best, different] = [names, 0];
  for (let back = 0; back < longest && different < names.length; back += Math.ceil(kept / 2)) {
    const tried = names.map((name) => cut(name, back));
    const { size } = new Set(tried);
    if (size > different) [best, different] = [tried, size];
  }
  return new Map(names.map((name, at) => [name, best[at]]));
}

/** Abbreviate the member names in a text as the list does. */
const brief = (text) => text.replace(/[^\s,:]+/g, (word) => view.short.get(word) ?? word);
