// Lists the HTML texts whose contrast ratio (WCAG 2) is below 4.5.
(() => {
  // A canvas parses every notation of a colour, and blends transparent layers.
  const canvas = new OffscreenCanvas(1, 1).getContext("2d", { willReadFrequently: true });
  const linear = (value) => (value <= 10 ? value / 3294.6 : ((value / 255 + 0.055) / 1.055) ** 2.4);
  const luminance = (layers) => {
    for (const colour of layers) {
      canvas.fillStyle = colour;
      canvas.fillRect(0, 0, 1, 1);
    }
    const [red, green, blue] = [...canvas.getImageData(0, 0, 1, 1).data].map(linear);
    return 0.2126 * red + 0.7152 * green + 0.0722 * blue;
  };
  const backgrounds = (element) =>
    element ? [...backgrounds(element.parentElement), getComputedStyle(element).backgroundColor] : ["white"];
  const contrast = (element) => {
    const layers = backgrounds(element);
    const ratio = (luminance(layers) + 0.05) / (luminance([...layers, getComputedStyle(element).color]) + 0.05);
    return Math.max(ratio, 1 / ratio);
  };
  const hasText = (element) => [...element.childNodes].some((node) => node instanceof Text && node.data.trim());
  return [...document.body.querySelectorAll(":not(svg *, :disabled)")]
    .filter((element) => hasText(element) && element.checkVisibility() && contrast(element) < 4.5)
    .slice(0, 10)
    .map((element) => `${contrast(element).toFixed(1)}: ${element.outerHTML.slice(0, 120)}`);
})()
