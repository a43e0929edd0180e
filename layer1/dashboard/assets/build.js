// Shows a build's output as it is written. After a lost connection it resumes at the last position.

import { follow } from "./live.js";

/** How close to the end the visitor must be for the output to keep scrolling. */
const FOLLOW_PX = 40;

const output = /** @type {HTMLElement} */ (document.getElementById("output"));
let position = 0;
let isScrollPending = false;

const stop = follow(
  () => `${output.dataset.url}?after=${position}`,
  (event) => {
    /** @type {{ position: number, text: string, isLast: boolean }} */
    const part = JSON.parse(event.data);
    if (!isScrollPending && output.scrollHeight - output.scrollTop - output.clientHeight < FOLLOW_PX) {
      isScrollPending = true;
      requestAnimationFrame(() => {
        isScrollPending = false;
        output.scrollTop = output.scrollHeight;
      });
    }
    position = Math.max(position, part.position);
    if (part.text) output.append(part.text);
    if (!part.isLast) return;
    stop();
    if (!output.hasChildNodes()) output.append("This build has no output.");
    document.dispatchEvent(new Event("flynn:refresh"));
  },
);
