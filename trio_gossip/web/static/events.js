// The member's events: their cards, and their effect on the others.

const EVENTS_SHOWN = 200; // in each card

const logs = { events: [], messages: [] }; // a list's id -> its events, the newest first

function handleEvent(event) {
  if (event.event === "state_changed") {
    handleKey(event);
    return;
  }
  if (event.event === "lagged" || event.event.startsWith("contact_")) later(recheck);
  if (event.event === "member_reaped") return; // it stays listed as gone
  log(event);
  if (!event.member || !event.event.startsWith("member_")) return;
  update(isActive(event.member) ? event.member : { ...event.member, since: event.time, why: event.why });
  if (isCutOff()) later(recheck);
  else if (event.member.state !== "alive") later(recheckIfAlone);
  eventTimes.set(event.member.name, performance.now());
  later(show);
}

/** Ask whether the member is cut off, once it has no live peer. */
function recheckIfAlone() {
  const isLivePeer = (member) => member.state === "alive" && member.name !== view.local;
  if (![...members.values()].some(isLivePeer)) recheck();
}

/** Replace the events of both cards. */
function replaceEvents(events) {
  logs.events = [];
  logs.messages = [];
  events.filter((event) => event.event !== "member_reaped").forEach(log);
  showEvents();
}

function log(event) {
  // Messages have their own card, or a busy sender would push joins and failures out of view.
  const events = event.event === "message_received" ? logs.messages : logs.events;
  // A flood of messages also causes many lags, so one row stands for a run of them.
  const isRepeatedLag = event.event === "lagged" && events[0]?.event === "lagged";
  if (isRepeatedLag) events.shift();
  events.unshift(event);
  if (events.length > EVENTS_SHOWN) events.pop();
  later(showEvents);
}

function showEvents() {
  for (const [id, events] of Object.entries(logs)) {
    fill(find(id), events.map(makeEventRow));
    find(id).closest(".card").hidden = !events.length;
    // The member forgets old events too, so their number is unknown.
    setText(`scope-${id}`, events.length === EVENTS_SHOWN ? `the last ${EVENTS_SHOWN}` : "");
  }
}

function makeEventRow(event) {
  const row = element("li", "", event.member ? event.member.state : "");
  const moment = new Date(event.time * 1000);
  const time = element("time", CLOCK.format(moment));
  time.dateTime = moment.toISOString();
  row.append(time, event.member ? brief(describe(event)) : describe(event));
  return keyed(row, event.time, describe(event));
}

function describe(event) {
  const what = event.event.replace("member_", "").replaceAll("_", " ");
  if (event.event === "message_received") return `${event.sender || "somebody"} sent ${size(event.size)}`;
  return event.member ? `${event.member.name} ${what}: ${event.why}` : what;
}
