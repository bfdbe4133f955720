"use strict";
const LEFT = 76, LAST = 179, DISC = "M-7 0a7 7 0 1 0 14 0a7 7 0 1 0-14 0";
const SHAPES = { look: "M0-8 8 6H-8z", down: "M-7-4.5-4.5-7 0-2.5 4.5-7 7-4.5 2.5 0 7 4.5 4.5 7 0 2.5-4.5 7-7 4.5-2.5 0z", busy: `${DISC}M0-5.5a5.5 5.5 0 0 1 0 11z` };
const dot = (state, x, y, size = 1) => draw("path", { class: `dot ${state}`, d: SHAPES[state] ?? DISC, transform: `translate(${x} ${y}) scale(${size})` });
const path = (style, d) => draw("path", { class: style, d });
const label = (text, x, y, anchor = "start", style = "") => draw("text", { class: style, x, y, "text-anchor": anchor }, text);
let labels;
const short = (name) => labels.get(name) ?? name.slice(-9);

function drawMesh(nodes) {
  const places = nodes.map((_, index) => {
    const angle = (index - (nodes.length % 2 ? 0 : .5)) / nodes.length * 2 * Math.PI;
    return [172 + 92 * Math.sin(angle), 130 - 92 * Math.cos(angle)];
  });
  $("mesh").replaceChildren();
  nodes.forEach(({ name, state, leads, hears }, index) => {
    const [x, y] = places[index], side = Math.sign(Math.round(x - 172)), anchor = ["end", "middle", "start"][side + 1];
    places.forEach(([fromX, fromY], sender) => {
      if (hears[sender] === null || nodes[sender].state === "down") return;
      if (!hears[sender]) $("mesh").prepend(path("cut", `M${fromX} ${fromY}l${(x - fromX) * .62} ${(y - fromY) * .62}m-5-5 10 10m0-10-10 10`));
      else if (nodes.length < 20 && (index < sender || !nodes[sender].hears[index])) $("mesh").prepend(path("link", `M${fromX} ${fromY}L${x} ${y}`));
    });
    $("mesh").append(dot(state, x, y), label(short(name), x + side * 18, side ? y + 5 : y - 19, anchor, "who"));
    if (leads) $("mesh").append(draw("circle", { class: "ring", cx: x, cy: y, r: 12.5 }), label("leads", x + (side || 2) * 18, y + (side ? 22 : 4), anchor));
  });
}

function drawPast(past) {
  const width = $("plot").clientWidth, moment = +$("pick").value;
  const x = (point) => LEFT + Math.min(point / LAST, 1) * (width - LEFT - 1);
  const fill = (id, height, shapes) => {
    $(id).setAttribute("height", height);
    $(id).replaceChildren(...shapes.flat(3), moment < LAST ? path("now", `M${x(moment)} 0V${height}`) : "");
  };
  fill("lanes", past.lanes.length * 20 + 4, past.lanes.map(({ name, runs }, index) => {
    const y = index * 20 + 12;
    let end = 0;
    return [label(short(name), 0, y + 4), runs.map(([state, length], run) => [
      run && state !== "unknown" && (state !== "well" || runs[run - 1][0] !== "unknown") ? dot(state, x(end), y, .65) : "",
      path(state === "unknown" ? "gap" : `lane ${state}`, `M${x(end)} ${y}H${x(end += length)}`),
    ])];
  }));
  for (const [id, ...lines] of [["rates", "rate"], ["writes", "most", "half"]]) {
    const highest = Math.max(1, ...past[lines[0]]), unit = 10 ** Math.floor(Math.log10(highest));
    const top = Math.ceil(highest / unit) * unit, y = (value) => 60 - value / top * 56;
    const step = (value, point, values) => value === null ? "" : `${values[point - 1] == null ? "M" : "L"}${x(point)} ${y(value)}h1`;
    fill(id, 64, [
      [0, top].map((value) => [path("grid", `M${LEFT} ${y(value)}H${width}`), label(value.toLocaleString("en"), LEFT - 8, y(value) + 4, "end")]),
      lines.map((line) => path(`line ${line}`, past[line].map(step).join(""))),
    ]);
  }
  const between = width < 480 ? [] : [10, 5].map((minutes) => label(`${minutes} min ago`, x(LAST - minutes * 12), 14, "middle"));
  $("axis").replaceChildren(label("15 min ago", LEFT, 14), ...between, label("now", width, 14, "end"));
  $("when").textContent = moment === LAST ? "Now" : timeOfDay(past.start + moment * past.step);
  $("rate").textContent = past.rate[moment]?.toLocaleString("en") ?? "?";
  $("safe").textContent = past.half[moment] == null ? "no writes here" : `${past.half[moment]} ms, 99 of 100 within ${past.most[moment]} ms`;
  $("pick").ariaValueText = `${$("when").textContent}: ${$("rate").parentNode.textContent}`;
}

let drawn;
function drawAll(event) {
  const data = pageData(), before = drawn;
  drawn = $("data")?.textContent;
  if (!data || (event?.type === "patched" && drawn === before)) return;
  labels = new Map(data.nodes.map(({ name, label }) => [name, label]));
  drawMesh(data.nodes);
  const row = (lane) => data.nodes.findIndex(({ name }) => name === lane.name);
  data.past.lanes.sort((first, second) => row(first) - row(second));
  drawPast(data.past);
  const plot = $("plot"), pick = (point) => { $("pick").value = point; drawPast(data.past); };
  plot.onpointermove = ({ target, clientX }) => target.closest("svg") && pick((clientX - plot.offsetLeft - LEFT) / (plot.clientWidth - LEFT) * LAST);
  plot.onmouseleave = () => pick(LAST);
}
for (const event of ["patched", "resize", "input"]) addEventListener(event, drawAll);
drawAll();
