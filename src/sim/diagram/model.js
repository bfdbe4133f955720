// The run, and the state of the page.
const $ = (id) => document.getElementById(id);
const all = (selector) => [...document.querySelectorAll(selector)];
const data = JSON.parse($("data").textContent), { lanes, lives, messages, steps, troubles } = data;
const end = Math.max(data.end * 1.01, 1e4);
const laneOf = (item) => lives[item.life].lane;
const nameOf = (item) => lanes[laneOf(item)].name;
const lifeName = (life) => nameOf({ life }) + (lives[life].number > 1 ? ` (start ${lives[life].number})` : "");
const clamp = (value, low, high) => Math.max(low, Math.min(value, high));
const count = (list) => list.length.toLocaleString("en");
const time = (at, digits) => `${(at / 1e9).toFixed(digits)} s`;
const duration = (nanos) => nanos < 1e8 ? `${+(nanos / 1e6).toPrecision(2)} ms` : time(nanos, 2);
const wallTime = (at) => new Date((data.epoch_unix_ns + at) / 1e6).toISOString().replace(/T(.*)Z/, " $1 UTC");

// A record is one event of one node.
const records = [];
lives.forEach((item, life) => {
  if (item.end === "unrecorded") return;
  records.push({ life, at: item.from, layer: "events", what: "starts" });
  if (item.end !== "up") records.push({ life, at: item.until, layer: "events", what: item.end, text: item.why });
});
messages.forEach((message, index) => {
  Object.assign(message, data.outcomes[index]);
  const record = (item, what) => ({ ...item, message, layer: "messages", what, text: message.body });
  message.records = message.deliveries.map((item) => record(item, item.again ? "delivers again" : "delivers")).sort((a, b) => a.at - b.at);
  if (message.at !== null) message.records.unshift(record(message, "sends"));
  message.from = message.records[0].at;
  message.until = message.records.at(-1).at;
  records.push(...message.records);
});
const markLayers = { suspected: "events", restored: "events", missing: "gaps", dropped: "gaps", full: "gaps" };
for (const mark of data.marks) records.push({ ...mark, layer: markLayers[mark.what] ?? "notes" });
records.sort((a, b) => a.at - b.at);

const layers = {
  messages, events: steps, frames: data.frames, "lost frames": data.frames.filter((item) => item.lost),
  partitions: troubles.filter((item) => item.kind === "partition"),
  pauses: troubles.filter((item) => item.kind === "pause"),
  gaps: records.filter((item) => item.layer === "gaps"),
  notes: records.filter((item) => item.layer === "notes"),
};
// Without broadcasts, only frames and notes show what the nodes did.
const hidden = new Set(messages.length ? ["frames", "lost frames", "notes"] : ["lost frames"]);
const shown = (layer) => hidden.has(layer) ? [] : layers[layer];
const ranked = data.ranking.map((index) => messages[index]);
let view = { from: 0, span: end }, now = data.opening, wanted = new Set(ranked), chosen, listed = [];

const inView = (from, until = from) => from <= view.from + view.span && until >= view.from;
const during = (item, at) => item.from <= at && (at < item.until || item.until === data.end);
const troublesAt = (at) => troubles.filter((item) => during(item, at));
const thinned = (list, most) => list.filter((_, index) => index % Math.ceil(list.length / most) === 0);
