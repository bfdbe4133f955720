"use strict";
// Sends forms in the background, and shows the server's questions in a dialog.
if (document.body.dataset.live === "true") {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  dialog.setAttribute("aria-labelledby", "heading");
  dialog.setAttribute("aria-describedby", "price");
  // Closing starts a new turn. Late answers of an older turn are dropped.
  let turn = 0, lastButton, lastSection, searching;
  const pause = () => new Promise((done) => setTimeout(done, 300));
  const fields = (form, button) => {
    const fields = new URLSearchParams(new FormData(form, button)), day = fields.get("last_day");
    if (day) fields.set("minutes_behind_utc", new Date(`${day}T23:59`).getTimezoneOffset());
    return fields;
  };
  const post = (url, body) => fetch(url, { method: "POST", body, redirect: "manual" });
  const read = async (response) => {
    const text = await response.text();
    if (response.status >= 400) throw text;
    return new DOMParser().parseFromString(text, "text/html").forms.question;
  };

  function show(form) {
    if (form.isEqualNode(dialog.firstChild)) return;
    dialog.replaceChildren(form);
    dialog.showModal();
    $("close").focus({ preventScroll: true });
  }

  function close() {
    const pass = $("question")?.pass?.value;
    if (pass) navigator.sendBeacon("/pictures/close", `pass=${pass}`);
    turn++;
    dialog.close();
    dialog.replaceChildren();
  }

  function fail(reason) {
    close();
    dialog.innerHTML = '<form id="question"><div><p id="heading"></p><button id="close">Close</button></div></form>';
    $("heading").textContent = reason.message ? "Your peer does not answer. The outcome is unknown: check the lists when it is back." : reason;
    dialog.showModal();
  }

  // A failed upload must not close an open picture.
  async function failLater(reason) {
    while (dialog.open) await pause();
    fail(reason);
  }

  // Follows a look to its end. A revocation replaces the picture.
  async function follow(url, options) {
    const ownTurn = ++turn;
    while (ownTurn === turn) {
      const response = await fetch(url, options), form = await read(response), stage = form.className;
      if (ownTurn !== turn) return;
      if (!stage || !dialog.querySelector("img")) show(form);
      if (!stage) return;
      [url, options] = [response.url];
      if (stage !== "waiting") await pause();
    }
  }

  async function upload(files) {
    for (const file of [...files]) {
      if (file.size > 2 ** 26) throw `${file.name} has more than 64 MiB. This file and the files after it were not added.`;
      const body = new FormData();
      body.append("file", file);
      let response;
      while ((response = await fetch("/pictures/add", { method: "POST", body })).status === 503) await pause();
      await read(response);
    }
  }

  async function submit(form, button) {
    const url = button?.getAttribute("formaction") ?? form.action, body = fields(form, button);
    if (button?.id === "close") return close();
    if (form.id !== "question") [lastButton, lastSection] = [button, form.closest("section")?.id];
    if ((button?.formMethod || form.method) === "get") return follow(`${url}?${body}`);
    if (form.pass) return follow(url, { method: "POST", body });
    close();
    if (form.file) return upload(form.file.files).catch(failLater);
    await read(await post(url, body));
    if (form.id === "ask") {
      form.querySelector(":checked")?.focus();
      form.reset();
    }
  }

  function update() {
    const owners = all("#ask :checked").map((box) => box.dataset.owner);
    const text = `${owners.length} chosen, of ${new Intl.ListFormat("en-GB").format(new Set(owners))}.`;
    if ($("chosen") && $("chosen").textContent !== text) $("chosen").textContent = text;
    // The pressed button is gone. The focus stays in its list, for example on the next request.
    if (lastButton?.isConnected === false && document.activeElement === document.body) {
      ($(lastSection)?.querySelector(lastSection === "inbox" ? "[type=number]" : "h2") ?? all("h1")[0]).focus({ preventScroll: true });
      lastButton = null;
    }
  }

  const replaceDefault = (type, handle) => addEventListener(type, (event) => {
    event.preventDefault();
    handle?.(event).catch(fail);
  });
  replaceDefault("submit", (event) => submit(event.target, event.submitter));
  replaceDefault("dragover");
  replaceDefault("drop", (event) => upload(event.dataTransfer.files).catch(failLater));
  addEventListener("input", ({ target }) => {
    const used = $("left")?.dataset.used, left = Math.max(0, target.value - used);
    if (used) $("left").textContent = `${used} used, so ${left || "none"} ${left === 1 ? "is" : "are"} left.`;
    // One search at a time, so that the last text wins.
    if (target.type === "search") searching = Promise.resolve(searching).then(() => post(target.form.action, fields(target.form))).catch(fail);
    update();
  });
  addEventListener("patched", update);
  addEventListener("pagehide", close);
  dialog.oncancel = close;
  dialog.onclose = () => dialog.open || !dialog.firstChild || close();
  dialog.addEventListener("error", () => fail("The browser could not show this picture."), true);
  // A double click or a held key must not press the button that appears next.
  addEventListener("click", (event) => event.detail > 1 && event.target.matches("button:not([name])") && event.preventDefault());
  addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
}
