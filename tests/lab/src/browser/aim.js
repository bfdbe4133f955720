// Scrolls to this element and returns its centre, or `null` while the element is covered or disabled.
// A live page can move before the click arrives. Such a click has no effect, and sets `clickHasMissed`.
function aim() {
  this.scrollIntoView({ block: "center", behavior: "instant" });
  const box = this.getClientRects()[0], x = box.x + box.width / 2, y = box.y + box.height / 2;
  if (this.disabled || !this.contains(document.elementFromPoint(x, y))) return null;
  window.aiming?.abort();
  const { signal } = window.aiming = new AbortController();
  window.clickHasMissed = false;
  const judge = (event) => {
    if (window.clickHasMissed ||= !this.contains(event.target)) {
      event.preventDefault();
      event.stopImmediatePropagation();
    }
    // A page may draw the element anew as soon as the button is up.
    if (event.type === (window.clickHasMissed ? "click" : "pointerup")) window.aiming.abort();
  };
  for (const type of ["pointerdown", "pointerup", "click"]) addEventListener(type, judge, { capture: true, signal });
  return [x, y];
}
