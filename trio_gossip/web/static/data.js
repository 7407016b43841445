// The card for data: expiring maps, the fullness of shared state, and topics.

const NEARLY_FULL = 0.8; // the alerts have the same threshold
const GAP_CAUSES = {
  invalid: (senders) => `those from ${senders} do not fit the subscriber's type`,
  unreachable: (senders) => `${senders} cannot be read over TCP`,
};

async function refreshData() {
  const data = await fetchJson("data");
  const { maps, topics } = data;
  find("data-maps").hidden = !maps.length;
  find("data-shared").hidden = !data.shared_used_ratio;
  find("data-topics").hidden = !topics.length && !data.gaps;
  const hasTrouble = view.troubles.some(({ kind }) => DATA_TROUBLES.includes(kind));
  find("data").hidden = !hasTrouble && !find("data").querySelector(".part:not([hidden])");

  showFullness("maps-used", data.maps_used_ratio);
  showFullness("shared-used", data.shared_used_ratio);
  const shownMaps = bounded(maps, "more-maps", { total: maps.length + data.more_maps });
  fill(find("map-rows"), shownMaps.map((map) => makeDataRow(map.name, counted(map.keys, "key"), size(map.bytes))));
  const shownTopics = bounded(topics, "more-topics", { total: topics.length + data.more_topics });
  fill(find("topic-rows"), shownTopics.map(makeTopicRow));
  setText("gaps", counted(data.gaps, "gap"));
  report("data", data);
}

function showFullness(id, share) {
  find(id).className = `fullness ${fullnessTone(share)}`;
  fill(find(id).querySelector("span"), [new Text(`${percent(share)} full`)]);
  find(id).querySelector("progress").value = share;
}

const fullnessTone = (share) => (share >= 1 ? "failed" : share > NEARLY_FULL ? "suspect" : "alive");

function makeDataRow(name, ...figures) {
  const row = keyed(element("tr"), name);
  row.append(element("td", name), ...figures.map((text) => element("td", text, "figure")));
  return row;
}

function makeTopicRow(topic) {
  const row = makeDataRow(topic.name, counted(topic.subscribers, "subscriber"));
  if (topic.is_failing) row.firstChild.append(" ", element("span", topic.reason, "badge failed"));
  return row;
}

/** Return one problem for each reason, because one cause often makes many topics fail. */
function topicProblems({ topics, failing_topics: total }) {
  const found = [];
  const add = (name, text) => found.push({ card: "data", tone: "failed", name, text });
  const failing = topics.filter((topic) => topic.is_failing);
  for (const [reason, describe] of Object.entries(GAP_CAUSES)) {
    const affected = failing.filter((topic) => topic.reason === reason);
    if (!affected.length) continue;
    const senders = [...new Set(affected.map(({ sender }) => sender))].sort();
    const verb = affected.length > 1 ? "keep" : "keeps";
    add(listed(affected.map(({ name }) => name)), `${verb} missing messages: ${describe(listed(senders))}`);
  }
  if (total > failing.length) add(counted(total, "topic"), "are failing in all");
  return found;
}

function size(bytes) {
  const [length, unit] = [[2 ** 20, "MiB"], [2 ** 10, "KiB"]].find(([each]) => bytes >= each) ?? [1, "B"];
  return `${rounded(bytes / length)} ${unit}`;
}

function dataProblems({ maps, maps_used_ratio: mapsUsed, shared_used_ratio: sharedUsed }) {
  const found = [];
  if (mapsUsed > NEARLY_FULL) {
    // All maps share one limit, so they fill up together.
    const text = `are ${percent(mapsUsed)} full: ${listed(maps.map(({ name }) => name))}`;
    found.push({ card: "data", tone: fullnessTone(mapsUsed), name: "Expiring maps", text });
  }
  if (sharedUsed > NEARLY_FULL) {
    found.push({ card: "data", tone: fullnessTone(sharedUsed), name: "Shared state", text: `is ${percent(sharedUsed)} full` });
  }
  return found;
}
