"use strict";
const $ = (id) => document.getElementById(id);
const all = (selector, inside = document) => [...inside.querySelectorAll(selector)];
const pageData = () => JSON.parse($("data")?.textContent ?? "null");

const timeOfDay = new Intl.DateTimeFormat("en-GB", { timeStyle: "medium" }).format;
function showLocalTimes(page) {
  for (const time of all("time[data-at]", page)) time.textContent = timeOfDay(+time.dataset.at);
}
showLocalTimes(document);

function draw(name, attributes, ...children) {
  const element = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const key in attributes) element.setAttribute(key, attributes[key]);
  element.append(...children);
  return element;
}

addEventListener("click", async ({ target }) => {
  if (!target.dataset.copy) return;
  const source = $(target.dataset.copy);
  try {
    await navigator.clipboard.writeText(source.innerText);
    target.textContent = "Copied";
  } catch {
    getSelection().selectAllChildren(source);
  }
});
