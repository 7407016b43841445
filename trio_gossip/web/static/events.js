// The member's events: their cards, and their effect on the others.

const EVENTS_SHOWN = 200; // in each card

function handleEvent(event) {
  if (event.event === "state_changed") {
    const place = keys[event.plane];
    const id = JSON.stringify([event.plane === "state" ? event.owner : "", event.key]);
    if (event.value === null) place.delete(id);
    else place.set(id, event);
    later(showKeys);
    return;
  }
  if (event.event === "lagged" || event.event.startsWith("contact_")) later(recheck);
  if (event.event === "member_reaped") return; // it stays listed as gone
  log(event);
  if (!event.member || !event.event.startsWith("member_")) return;
  update(isActive(event.member) ? event.member : { ...event.member, since: event.time, why: event.why });
  const alive = (member) => member.state === "alive" && member.name !== view.local;
  if (isCutOff() || (event.member.state !== "alive" && ![...members.values()].some(alive))) later(recheck);
  flashes.set(event.member.name, performance.now());
  later(show);
  if (event.member.name === view.chosen) choose(view.chosen);
}

/** Replace the rows of both cards. */
function showEvents(events) {
  for (const rows of [find("events"), find("messages")]) {
    rows.replaceChildren();
    rows.closest(".card").hidden = true;
  }
  events.filter((event) => event.event !== "member_reaped").forEach(log);
}

function log(event) {
  const row = element("li", "", event.member ? event.member.state : "");
  const moment = new Date(event.time * 1000);
  const time = element("time", moment.toLocaleTimeString([], WITH_ZONE));
  time.dateTime = moment.toISOString();
  row.append(time, event.member ? brief(describe(event)) : describe(event));
  // Messages have their own card, or a busy sender would push joins and failures out of view.
  const rows = find(event.event === "message_received" ? "messages" : "events");
  // A flood of messages also causes many lags, so one row stands for a run of them.
  const isRepeatedLag = event.event === "lagged" && rows.firstChild?.dataset.event === "lagged";
  if (isRepeatedLag) rows.firstChild.remove();
  row.dataset.event = event.event;
  rows.prepend(row);
  rows.closest(".card").hidden = false;
  while (rows.childElementCount > EVENTS_SHOWN) rows.lastChild.remove();
}

function describe(event) {
  const what = event.event.replace("member_", "").replaceAll("_", " ");
  if (event.event === "message_received") return `${event.sender || "somebody"} sent ${size(event.size)}`;
  return event.member ? `${event.member.name} ${what}: ${event.why}` : what;
}
