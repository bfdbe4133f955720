"use strict";
// Sends forms in the background, and shows the server's questions in a dialog.
if (document.body.dataset.live === "true") {
  const dialog = document.body.appendChild(document.createElement("dialog"));
  // A dialog cannot fill the screen, and the form changes with each picture.
  const frame = dialog.appendChild(document.createElement("div"));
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
    if (form.isEqualNode(frame.firstChild)) return;
    frame.replaceChildren(form);
    dialog.showModal();
    $("close").focus({ preventScroll: true });
  }

  function endLook() {
    const pass = $("question")?.pass?.value;
    if (pass) navigator.sendBeacon("/pictures/close", `pass=${pass}`);
    turn++;
  }

  function close() {
    endLook();
    if (document.fullscreenElement) document.exitFullscreen();
    dialog.close();
    frame.replaceChildren();
  }

  function fail(reason) {
    close();
    frame.innerHTML = '<form id="question"><div><p id="heading"></p><button id="close">Close</button></div></form>';
    $("heading").textContent = reason.message ? "Your peer does not answer. The outcome is unknown: check the lists when it is back." : reason;
    dialog.showModal();
  }

  // A failed upload must not close an open picture.
  async function failLater(reason) {
    while (dialog.open) await pause();
    fail(reason);
  }

  // Each request of a look is safe to repeat, so a short gap in the network ends nothing.
  async function persist(url, options) {
    for (const end = Date.now() + 5000; ; await pause()) {
      try {
        const response = await fetch(url, options);
        return [response, await response.arrayBuffer()];
      } catch {
        if (Date.now() > end) throw `Your peer does not answer. ${dialog.querySelector("img") ? "So the picture was closed." : "While it runs, you keep your view."}`;
      }
    }
  }

  // Browsers decrypt only on loopback and with TLS. Elsewhere the page loads the plain file.
  const confirmLook = (pass, step) => ["/pictures/look", { method: "POST", body: new URLSearchParams(crypto.subtle ? { pass, step } : { pass }) }];

  async function unseal(pass, sealed) {
    const [response, bytes] = await persist("/pictures/key", { method: "POST", body: `pass=${pass}` });
    if (!response.ok) return;
    const key = await crypto.subtle.importKey("raw", bytes, "AES-GCM", false, ["decrypt"]);
    const file = await crypto.subtle.decrypt({ name: "AES-GCM", iv: new Uint8Array(12) }, key, sealed);
    return new Blob([file], { type: response.headers.get("content-type") });
  }

  // Follows a look to its end. A revocation replaces the picture.
  async function follow(url, options, skipsFreeQuestion) {
    const ownTurn = ++turn;
    let sealed, isOpen;
    try {
      while (ownTurn === turn) {
        const [response, bytes] = await persist(url, options);
        const form = await read(new Response(bytes, response)), stage = form.className, pass = form.pass?.value;
        if (ownTurn !== turn) return;
        [url, options] = [response.url];
        if (stage === "open" && sealed) {
          const file = await unseal(pass, sealed), image = form.querySelector("img");
          if (!file || ownTurn !== turn) continue;
          // The address would open the picture again.
          image.onload = () => URL.revokeObjectURL(image.src);
          [image.src, sealed] = [URL.createObjectURL(file)];
        }
        if (!stage || !isOpen) show(form);
        isOpen ||= stage === "open";
        if (!stage && skipsFreeQuestion && form.free) [url, options] = confirmLook(pass, "sealed");
        else if (!stage) return;
        else if (stage === "sealed") {
          const [download, file] = await persist(`/pictures/sealed?pass=${pass}`);
          if (!download.ok) throw "The picture has not arrived. You keep your view.";
          [sealed, [url, options]] = [file, confirmLook(pass, "received")];
        } else if (stage !== "waiting") await pause();
      }
    } catch (reason) {
      if (ownTurn === turn) throw reason;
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
    if (button?.name === "go") endLook();
    if ((button?.formMethod || form.method) === "get") return follow(`${url}?${body}`, {}, button?.name === "go");
    if (form.pass) return follow(...confirmLook(form.pass.value, "sealed"));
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
  dialog.onclose = () => dialog.open || !frame.firstChild || close();
  dialog.addEventListener("error", () => fail("The browser could not show this picture."), true);
  dialog.addEventListener("click", ({ target }) => target.id === "full" && (document.fullscreenElement ? document.exitFullscreen() : frame.requestFullscreen()));
  // A zoomed picture has its full size, and follows the pointer.
  const pan = ({ target, offsetX, offsetY }) => {
    const place = `${(100 * offsetX) / target.clientWidth}% ${(100 * offsetY) / target.clientHeight}%`;
    if (target.matches(".open img")) target.style.objectPosition = target.matches(".zoomed") ? place : "";
  };
  dialog.addEventListener("click", ({ target }) => target.matches(".open img") && target.classList.toggle("zoomed"));
  for (const type of ["click", "pointermove"]) dialog.addEventListener(type, pan);
  // The browser must not offer to save it.
  for (const type of ["contextmenu", "dragstart"]) dialog.addEventListener(type, (event) => event.target.localName === "img" && event.preventDefault());
  dialog.addEventListener("keydown", ({ key }) => $({ ArrowLeft: "previous", ArrowRight: "next" }[key])?.click());
  // A double click or a held key must not press the button that appears next.
  addEventListener("click", (event) => event.detail > 1 && event.target.matches("button:not([name])") && event.preventDefault());
  addEventListener("keydown", (event) => event.repeat && event.key === "Enter" && event.preventDefault());
}
