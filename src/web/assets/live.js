"use strict";
// Changes only what differs, so focus and input stay. Scripts own the elements with data-keep.
function patch(old, fresh) {
  if (!old.tagName) {
    if (old.data !== fresh.data) old.data = fresh.data;
    return;
  }
  if ("keep" in old.dataset || old.isEqualNode(fresh)) return;
  for (const { name } of [...old.attributes]) if (name !== "open" && !fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  const key = (node) => node.nodeName + node.getAttribute?.("id");
  const unused = Map.groupBy(old.childNodes, key);
  const children = [...fresh.childNodes].map((child) => {
    const match = unused.get(key(child))?.shift();
    if (match) patch(match, child);
    return match ?? child;
  });
  for (const child of [...unused.values()].flat()) child.remove();
  children.forEach((child, index) => old.childNodes[index] === child || old.insertBefore(child, old.childNodes[index]));
}

function showPage(markup) {
  const fresh = new DOMParser().parseFromString(markup, "text/html"), focused = document.activeElement;
  showLocalTimes(fresh);
  if (document.title !== fresh.title) document.title = fresh.title;
  document.body.className = fresh.body.className;
  for (const id of ["icon", "note", "main", "footer"]) patch($(id), fresh.getElementById(id));
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
  dispatchEvent(new Event("patched"));
}

if (document.body.dataset.live === "true") {
  // A browser has six connections to a server. So one visible tab reads the stream for all visible tabs.
  const tabs = new BroadcastChannel("events"), { body } = document;
  let stream, watching, newest, shown, heardAt = Date.now(), silentSeconds = 0;
  const receive = (markup) => {
    newest = markup || newest;
    heardAt = Date.now();
    silentSeconds = 0;
    // A slow browser skips pages. Nothing moves under a pressed control.
    requestAnimationFrame(() => newest === shown || body.querySelector(":is(a,button,input,summary):active") || showPage(shown = newest));
  };
  const connect = () => {
    stream = new EventSource("/events");
    stream.onmessage = ({ data }) => { receive(data); tabs.postMessage(newest); };
    stream.onerror = () => stream.close();
  };
  const watch = () => {
    watching?.abort();
    stream = stream?.close();
    if (document.hidden) return;
    const { signal } = watching = new AbortController();
    const read = () => signal.aborted || new Promise((release) => { signal.onabort = release; connect(); });
    navigator.locks?.request("events", { signal }, read).catch(() => {}) ?? read();
  };
  tabs.onmessage = ({ data }) => document.hidden || stream || receive(data);
  document.addEventListener("visibilitychange", watch);
  watch();
  setInterval(() => {
    if (document.hidden) return;
    if (stream?.readyState === EventSource.CLOSED) connect();
    if ((silentSeconds += .5) < 4) return;
    shown = null;
    body.className = "unknown stale";
    document.title = "No answer";
    $("note").textContent = `${body.dataset.source} has not answered for ${Math.round((Date.now() - heardAt) / 1000)} s. This is how it was at ${timeOfDay(heardAt)}.`;
    if (silentSeconds === 4) $("icon").href = "/assets/unknown.svg";
  }, 500);
}
