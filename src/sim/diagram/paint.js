// The drawing.
const LEFT = 76, ROW = lanes.length > 7 ? 44 : 72;
const SHAPES = { well: "M0-7V7", look: "M0-8 8 6H-8z", unknown: "M-5-5H5V5H-5z", down: "M-5-5 5 5M5-5-5 5" };
let width = 1;
const x = (at) => (at - view.from) / view.span * width;
const y = (lane) => 32 + lane * ROW, bottom = y(lanes.length) - ROW + 26;
const point = (item) => `${x(item.at)} ${y(laneOf(item))}`;

function draw(name, attributes, text = "", parent = $("plot")) {
  const element = document.createElementNS($("run").namespaceURI, name);
  for (const key in attributes) element.setAttribute(key, attributes[key]);
  element.append(text);
  return parent.appendChild(element);
}
const path = (style, d, parent) => draw("path", { class: style, d }, "", parent);
const label = (left, top, text, style = "") =>
  draw("text", { x: left, y: top, class: style, "text-anchor": left < 30 ? "start" : left > width - 30 ? "end" : "middle" }, text);
function circle(record, style, r, parent) {
  const element = draw("circle", { class: style, cx: x(record.at), cy: y(laneOf(record)) + (record.message ? 0 : 13), r }, "", parent);
  draw("title", {}, describe(record), element);
  element.record = record;
}

function paintGround() {
  const rough = view.span / (width > 480 ? 8 : 4), power = 10 ** Math.floor(Math.log10(rough));
  const step = [1, 2, 5, 10].find((factor) => factor * power >= rough) * power;
  for (let tick = 0; tick < 9; tick++) {
    const at = (Math.ceil(view.from / step) + tick) * step;
    if (!inView(at)) break;
    path("grid", `M${x(at)} 0V${bottom}`);
    label(x(at), bottom + 16, `${at / 1e9} s`);
  }
  const edge = (at) => clamp(x(at), -9, width + 9);
  for (const item of [...shown("partitions"), ...shown("pauses")]) {
    for (const lane of item.lanes) path(item.kind, `M${edge(item.from)} ${y(lane) - 13}v26H${edge(item.until)}v-26z`);
  }
  lanes.forEach((_, lane) => path("gap", `M0 ${y(lane)}H${width}`));
  for (const life of lives) path("lane", `M${edge(life.from)} ${y(life.lane)}H${edge(life.until)}`);
}

function paintHills(seen) {
  const bins = Math.ceil(width / 5), hills = lanes.map(() => Array(bins + 1).fill(0));
  for (const message of seen) for (const item of message.deliveries) if (inView(item.at)) hills[laneOf(item)][x(item.at) / 5 | 0]++;
  // One burst must not flatten all other hills.
  const sorted = hills.flat().filter(Boolean).sort((a, b) => a - b), high = sorted[sorted.length * .97 | 0] ?? 1;
  hills.forEach((hill, lane) => {
    const base = y(lane) - 1;
    path("much", `M0 ${base}${hill.map((value) => `V${base - Math.min(1, value / high) * 26}h5`).join("")}V${base}`);
  });
}

function paintMessage(message) {
  const group = draw("g", { class: `says ${message.fate} ${message === chosen?.message ? "on" : ""}` });
  const lines = message.deliveries.filter((item) => message.at !== null && item.life !== message.life)
    .map((item) => `M${point(message)}L${point(item)}`).join("");
  for (const style of ["hit", ""]) path(style, lines, group).record = message.records[0];
  for (const record of message.records.toReversed()) circle(record, ...record.what === "sends" ? ["from", 4] : ["to", 3], group);
}

function paintMessages() {
  const seen = hidden.has("messages") ? [] : [...wanted].filter((item) => inView(item.from, item.until));
  // The very slowest messages are neighbours. A sample of the slowest quarter shows more.
  const busy = seen.length >= BUSY, drawn = new Set(busy ? thinned(seen.slice(0, seen.length / 4), SLOWEST) : seen);
  if (busy) paintHills(seen);
  if (busy) $("reduced").append(`Grey hills: how much is delivered. Lines: ${drawn.size} of the slowest of ${count(seen)} messages. `);
  drawn.delete(chosen?.message);
  if (chosen?.message) drawn.add(chosen.message);
  drawn.forEach(paintMessage);
  listed = [...drawn].sort((a, b) => a.from - b.from);
}

// Returns the items of a layer that are in view, or a sample of them.
function sample(layer, most) {
  const seen = shown(layer).filter((item) => inView(item.at ?? item.sent, item.arrived ?? undefined)), drawn = thinned(seen, most);
  if (seen.length > most) $("reduced").append(`${count(drawn)} of ${count(seen)} ${layer} are drawn. `);
  return drawn;
}

function paint() {
  width = Math.max($("stage").clientWidth - LEFT, 1);
  $("run").setAttribute("height", bottom + 20);
  $("plot").setAttribute("x", LEFT);
  $("plot").setAttribute("width", $("plot").style.width = `${width}px`);
  $("plot").textContent = $("reduced").textContent = "";
  paintGround();
  const start = (frame) => `M${point({ at: frame.sent, life: frame.from })}`;
  path("frames", sample("frames", 2000).map((frame) => frame.arrived === null ? "" : `${start(frame)}L${point({ at: frame.arrived, life: frame.to })}`).join(""));
  path("dropped", sample("lost frames", 2000).map((frame) => `${start(frame)}l6 ${lives[frame.to].lane > lives[frame.from].lane ? 18 : -18}`).join(""));
  paintMessages();
  for (const record of sample("gaps", 500)) circle(record, "gaps much", 3);
  for (const record of sample("notes", 500)) circle(record, "dot unknown", 2);
  draw("path", { id: "later" });
  draw("path", { id: "now", class: "now" });
  const labelled = [];
  for (const step of sample("events", 1000).filter((item) => item.label)) {
    const [lane, word] = step.label, left = x(step.at), style = { well: "back" }[step.state] ?? step.state;
    draw("title", {}, step.text, draw("path", { class: `dot ${style}`, d: SHAPES[step.state], transform: `translate(${left} ${y(lane)})` }));
    if (left - word.length * 4 < labelled[lane]) continue;
    labelled[lane] = left + word.length * 4;
    label(left, y(lane) - 17, word, style);
  }
  if (chosen && $("records").open) circle(chosen, "ring", 8);
  tellChoice();
  tellMoment();
}
