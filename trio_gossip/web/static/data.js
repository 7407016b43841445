// The card for data: expiring maps, the fullness of shared state, and topics.

const NEARLY_FULL = 0.8; // the alerts have the same threshold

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
  find("map-rows").replaceChildren(...maps.map((map) => makeDataRow(map.name, counted(map.keys, "key"), size(map.bytes))));
  find("topic-rows").replaceChildren(...topics.map((topic) => makeDataRow(topic.name, counted(topic.subscribers, "subscriber"))));
  find("more-maps").textContent = data.more_maps ? `and ${data.more_maps} more` : "";
  find("more-topics").textContent = data.more_topics ? `and ${data.more_topics} more` : "";
  find("gaps").textContent = counted(data.gaps, "gap");
  report("data", dataProblems(data));
}

function showFullness(id, share) {
  find(id).className = `fullness ${fullnessTone(share)}`;
  find(id).querySelector("span").textContent = `${percent(share)} full`;
  find(id).querySelector("progress").value = share;
}

const fullnessTone = (share) => (share >= 1 ? "failed" : share > NEARLY_FULL ? "suspect" : "alive");

function makeDataRow(name, ...figures) {
  const row = element("tr");
  row.append(element("td", name), ...figures.map((text) => element("td", text, "figure")));
  return row;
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
