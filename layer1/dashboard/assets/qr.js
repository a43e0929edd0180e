// Draws the QR code of each canvas with `data-qr`, one pixel per module.

import { encode } from "./uqr.mjs";

/** The quiet zone that scanners need, in modules. */
const BORDER = 4;

for (const canvas of /** @type {NodeListOf<HTMLCanvasElement>} */ (document.querySelectorAll("canvas[data-qr]"))) {
  const { size, data } = encode(canvas.dataset.qr ?? "", { ecc: "M", border: BORDER });
  canvas.width = canvas.height = size;
  const context = canvas.getContext("2d");
  data.forEach((row, y) => row.forEach((isDark, x) => isDark && context?.fillRect(x, y, 1, 1)));
}
