// Builds the element of one log line, with its colours and the matches of the search.

import { element } from "./dom.js";

/** @typedef {import("./log-store.js").Line} Line */
/** @typedef {import("./log-store.js").Span} Span */

/** The class of each bit in a span's flags. */
const FLAG_CLASSES = ["log-bold", "log-dim", "log-italic", "log-underline", "", "log-strike"];
const INVERSE = 16;
const RGB = 1 << 24;
const MAX_MARKS = 200;
const TIME = new Intl.DateTimeFormat("en", {
  month: "short", day: "2-digit", hour: "2-digit", minute: "2-digit", second: "2-digit", fractionalSecondDigits: 3, hourCycle: "h23",
});

/**
 * @param {number} colour
 * @returns {string}
 */
function cssColour(colour) {
  return colour < RGB ? `var(--ansi-${colour})` : `#${colour.toString(16).slice(1)}`;
}

/**
 * @param {Span} span
 * @returns {HTMLElement}
 */
function styled([, foreground, background, flags]) {
  const span = element("span", FLAG_CLASSES.filter((_, bit) => flags & (1 << bit)).join(" "));
  const [front, back] = flags & INVERSE ? [background, foreground ?? 7] : [foreground, background];
  if (front !== null) {
    span.classList.add("log-front");
    span.style.setProperty("--front", cssColour(front));
  }
  if (back !== null) {
    span.classList.add("log-back");
    span.style.setProperty("--back", cssColour(back));
  }
  return span;
}

/**
 * @param {Line} line
 * @param {RegExp | undefined} search A global expression that matches no empty text.
 * @returns {HTMLElement}
 */
export function logRow({ source, text, spans, isNote, time }, search) {
  const row = element("div", `log-row log-${isNote ? "note" : source.stream} log-colour-${source.colour}`);
  // Generated content is not copied with the text.
  row.dataset.label = source.label;
  row.dataset.time = time === undefined ? "" : TIME.format(time / 1000);
  const content = row.appendChild(element("span", "log-text"));
  const matches = search && !isNote ? [...text.matchAll(search)].slice(0, MAX_MARKS) : [];
  let at = 0;
  let next = 0;
  for (const span of spans ?? [undefined]) {
    const parent = span ? content.appendChild(styled(span)) : content;
    const end = at + (span?.[0] ?? text).length;
    for (let match = matches[next]; match && match.index < end; match = matches[++next]) {
      const [from, to] = [Math.max(match.index, at), match.index + match[0].length];
      parent.append(text.slice(at, from), element("mark", "", text.slice(from, Math.min(to, end))));
      at = Math.min(to, end);
      // The match continues in the next span.
      if (to > end) break;
    }
    parent.append(text.slice(at, end));
    at = end;
  }
  if (!text) content.append("\n");
  return row;
}
