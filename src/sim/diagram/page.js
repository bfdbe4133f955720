// The controls.
function look(from, span = view.span) {
  span = clamp(span, 1e4, end);
  view = { from: clamp(from, 0, end - span), span };
  now = clamp(now, view.from, view.from + span);
  $("panning").hidden = span === end;
  $("pan").value = view.from / (end - span) * 1000;
  paint();
}
const zoom = (factor, around = now) => look(around - (around - view.from) * factor, view.span * factor);
function go(at) {
  now = clamp(at, 0, end);
  if (inView(now)) tellMoment();
  else look(now - view.span / 2);
}
function choose(record) {
  chosen = record;
  if (record && !record.message) $("records").open = true;
  paint();
}

// Chooses the next record in time, or the nearest record of another lane.
function walk(by, lanesDown) {
  let seen = records.filter((item) => !hidden.has(item.layer) && (!item.message || wanted.has(item.message)));
  if (lanesDown && chosen) seen = seen.filter((item) => laneOf(item) === laneOf(chosen) + lanesDown);
  const record = seen.includes(chosen) ? seen[seen.indexOf(chosen) + by] : seen.find((item) => item.at >= now) ?? seen.at(-1);
  if (!record) return;
  $("records").open = true;
  choose(record);
  go(record.at);
}

function filter() {
  const text = $("find").value.trim().toLowerCase(), sender = $("sender").value, via = $("via").value;
  const found = ranked.filter((item) => (!sender || nameOf(item) === sender) && (!via || item.via === via)
    && `${item.id ?? ""} ${item.body}`.toLowerCase().includes(text));
  wanted = new Set(found);
  $("matches").value = `${count(found)} of ${count(messages)} messages`;
  choose(found[0]?.records[0]);
}
function search(text) {
  $("find").value = text;
  $("tools").open ||= text;
  filter();
}
$("find").oninput = $("sender").oninput = $("via").oninput = filter;
$("only").onclick = () => search(chosen.message.id ?? chosen.message.body);
$("which").oninput = () => choose(listed[$("which").selectedIndex].records[0]);
$("pick").oninput = () => go(view.from + $("pick").value / 1000 * view.span);
$("pan").oninput = () => look($("pan").value / 1000 * (end - view.span));
for (const { name } of lanes) $("sender").append(make("option", name));
for (const via of new Set(messages.map((item) => item.via))) $("via").append(make("option", via));
for (const layer in layers) {
  const oninput = () => { hidden.delete(layer) || hidden.add(layer); paint(); };
  const box = Object.assign(make("input"), { type: "checkbox", checked: !hidden.has(layer), oninput });
  $("layers").append(make("label", box, ` ${layer}: ${count(layers[layer])}`));
}
all("#events button").forEach((button, index) => button.onclick = () => go(steps[index].at));
for (const button of all("[data-copy]")) button.onclick = async () => {
  await navigator.clipboard.writeText($(button.dataset.copy).innerText);
  button.textContent = "Copied";
};

const address = new URLSearchParams(location.hash.slice(1)), root = document.documentElement.style;
root.colorScheme = ["dark", "light"].find((name) => address.has(name)) ?? "";
const keys = {
  "+": () => zoom(.4), "-": () => zoom(2.5), 0: () => look(0, end), n: () => walk(1), p: () => walk(-1),
  ArrowLeft: () => look(view.from - view.span / 6), ArrowRight: () => look(view.from + view.span / 6),
  ArrowUp: () => walk(0, -1), ArrowDown: () => walk(0, 1), Escape: () => choose(),
  "?": () => $("tools").open ^= true, "/": () => { $("tools").open = true; $("find").focus(); },
  Enter() {
    const span = chosen?.message?.took || view.span / 10;
    look((chosen?.message?.from ?? now) - span / 2, span * 2);
  },
  d() {
    const dark = root.colorScheme ? root.colorScheme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
    root.colorScheme = dark ? "light" : "dark";
  },
};
for (const button of all("[data-key]")) button.onclick = keys[button.dataset.key];
onkeydown = (event) => {
  const { key, target } = event;
  // Controls keep their own keys, and the page must still scroll.
  if (!keys[key] || event.ctrlKey || event.metaKey || event.altKey || target.matches("select, #find")) return;
  if (key === "Enter" && target.matches("a, button, summary") || /Arrow/.test(key) && target.matches("input")) return;
  if (/Up|Down/.test(key) && !$("records").open) return;
  event.preventDefault();
  keys[key]();
};

let drag;
const pointed = (event) => view.from + (event.x - $("run").getBoundingClientRect().x - LEFT) / width * view.span;
$("run").onpointerdown = (event) => drag = { x: event.x, from: view.from };
$("run").onpointermove = (event) => {
  if (!event.buttons || !drag || !(drag.moved ||= Math.abs(event.x - drag.x) > 3)) return;
  $("run").setPointerCapture(event.pointerId);
  look(drag.from - (event.x - drag.x) / width * view.span);
};
$("run").onpointerup = (event) => {
  if (drag && !drag.moved) event.target.record ? choose(event.target.record) : go(pointed(event));
  drag = null;
};
$("run").onwheel = (event) => {
  if (!event.ctrlKey) return;
  event.preventDefault();
  zoom(1.005 ** event.deltaY, pointed(event));
};

let timer;
const calm = matchMedia("(prefers-reduced-motion: reduce)").matches;
function play(on) {
  clearInterval(timer);
  timer = on && setInterval(() => now < end ? go(now + view.span / 250) : play(false), 40);
  $("play").textContent = calm ? "Next" : on ? "Pause" : "Play";
}
$("play").onclick = () => {
  if (calm) return go(steps.find((step) => step.at > now)?.at ?? 0);
  if (now >= end) go(0);
  play(!timer);
};

if (data.clock === "wall") $("source").append(`, ${wallTime(0).replace(/\.\d+/, "")}`);
play(false);
search(address.get("find") ?? "");
// A long quiet end of the run is out of view at first.
const lastEvent = Math.max(steps.at(-1)?.at, records.findLast((item) => item.message)?.at);
const from = address.get("from") * 1e9 || 0;
look(from, (address.get("to") * 1e9 || (lastEvent < end / 2 ? lastEvent * 1.1 : end)) - from);
onresize = paint;
