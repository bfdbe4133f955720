// Lists the elements that reach beyond the window. The pages clip their body, so the scroll width would hide them.
(() => {
  const clips = (element) => {
    const style = getComputedStyle(element);
    return style.overflowX !== "visible" || style.clipPath === "inset(50%)";
  };
  const contained = (element) => element !== document.body && (clips(element) || contained(element.parentElement));
  const beyond = (thing) => thing.getBoundingClientRect().right > document.documentElement.clientWidth + 1;
  const textBeyond = (node) => {
    const range = new Range();
    range.selectNode(node);
    return node instanceof Text && beyond(range);
  };
  return [...document.body.querySelectorAll("*")]
    .filter((element) => element.checkVisibility() && !contained(element.parentElement))
    .filter((element) => !clips(element) && [...element.childNodes].some(textBeyond)
      || beyond(element) && getComputedStyle(element).clipPath !== "inset(50%)")
    .slice(0, 10)
    .map((element) => element.outerHTML.slice(0, 120));
})()
