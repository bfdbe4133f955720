// The texts. Data of the trace only becomes text nodes.
function make(name, ...children) {
  const element = document.createElement(name);
  element.append(...children);
  return element;
}
const join = (names) => new Intl.ListFormat("en-GB").format(names);
const describe = (record) => `${lifeName(record.life)}: ${record.what} ${record.peer == null ? "" : lifeName(record.peer)} ${record.text ?? ""}`;

function tellMoment() {
  const active = troublesAt(now), clauses = active.map((item) => item.text);
  $("names").textContent = "";
  lanes.forEach(({ name }, lane) => {
    const trouble = active.find((item) => item.lanes.includes(lane));
    if (!trouble && !lives.some((life) => life.lane === lane && during(life, now))) clauses.push(`no record of ${name}`);
    draw("text", { class: "who", y: y(lane) + 5 }, name.length > 8 ? `${name.slice(0, 4)}…${name.slice(-3)}` : name, $("names"));
    if (trouble) draw("text", { class: trouble.kind === "down" ? "down" : "look", y: y(lane) + 21 }, trouble.word, $("names"));
  });
  const waiting = messages.filter((item) => item.late && item.at <= now && now < item.at + item.took);
  if (waiting.length) clauses.push(waiting.length > 1 ? `${count(waiting)} messages wait` : `${waiting[0].name} waits`);
  $("moment").replaceChildren(make("b", `${time(now, view.span > 5e8 ? 2 : 5)}: `), `${clauses.join("; ") || "all nodes are up"}.`);
  $("pick").value = x(now) / width * 1000;
  $("pick").ariaValueText = $("moment").textContent;
  $("now").setAttribute("d", `M${x(now)} 0V${bottom}`);
  $("later").setAttribute("d", `M${x(now)} 0V${bottom}H${width}V0`);
  const current = steps.findLastIndex((step) => step.at <= now);
  all("#events button").forEach((button, index) => {
    button.className = index > current ? "next" : "";
    button.ariaCurrent = index === current ? "step" : null;
  });
}

// Returns the times and texts from the broadcast to the last delivery.
function journey(message) {
  const rows = [], groups = [], digits = message.took < 1e8 ? 3 : 2;
  const obstacles = troublesAt(message.from).map((item) => item.text).join("; ");
  if (message.at !== null) rows.push([time(message.at, digits), `${nameOf(message)} sends it to ${lanes[message.to]?.name ?? "all"}${obstacles && `, while ${obstacles}`}`]);
  for (const record of message.records.filter((item) => item.what === "delivers")) {
    if (record.at - groups.at(-1)?.[0].at < Math.min(5e7, message.took / 10)) groups.at(-1).push(record);
    else groups.push([record]);
  }
  for (const group of groups) rows.push([time(group[0].at, digits), `${join(group.map(nameOf))} deliver${group[1] ? "" : "s"} it`]);
  return message.remark ? [...rows, ["", message.remark]] : rows;
}

function tellChoice() {
  const message = chosen?.message, took = (item) => item.took === null ? "?" : duration(item.took);
  $("which").replaceChildren(...listed.map((item) => make("option", `${item.name}, of ${nameOf(item)}, ${took(item)}`)));
  $("which").selectedIndex = listed.indexOf(message);
  $("which").parentElement.hidden = !listed.length;
  $("only").hidden = !message;
  $("took").textContent = !message ? "No message is chosen" : message.fate === "lost" ? `${message.name} was lost`
    : message.took === null ? message.name : `${message.name} took ${took(message)}; half of all take ${duration(data.usual)}`;
  $("life").replaceChildren(...(message ? journey(message) : []).map(([at, text]) => make("li", make("time", at), make("span", text))));
  const facts = chosen && {
    Record: describe(chosen), At: time(chosen.at, 6), "Wall clock": data.clock === "wall" && wallTime(chosen.at),
    Incarnation: lives[chosen.life].incarnation, Id: message?.id, Through: message?.via, "Lamport time": chosen.times?.[0],
    "Vector time": Object.entries(chosen.times?.[1] ?? {}).map(([life, value]) => `${lifeName(life)} ${value}`).join(" · "),
    "Node’s Lamport time": chosen.lamport, "Node’s vector time": chosen.vector?.map((pair) => pair.join(" ")).join(" · "),
  };
  $("facts").replaceChildren(...Object.entries(facts ?? {}).filter(([, value]) => value).map(([name, value]) => make("div", make("dt", name), make("dd", value))));
}
