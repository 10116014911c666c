// Highlights HCL, JSON and YAML, one line at a time.

import { element } from "./dom.js";

/** A longer line is shown without colours. */
const MAX_LINE_CHARS = 2000;
const COMMENT = "/*";
/** The state of every line of a YAML text. */
export const YAML = "#yaml";
const YAML_LINE = /^([\s-]*)([\w.<-]+(?=:(?:\s|$)))?(.*?)((?:^|(?<=\s))#.*)?$/s;
const TOKEN = /(#|\/\/).*|\/\*|"|<<-?([\w-]+)\s*$|\d[\d.]*(?:e[+-]?\d+)?|[\p{L}_][\p{L}\d_-]*/gu;
const INTERPOLATION = /((?<![$%])[$%]\{[^}]*\}|\{\{.*?\}\})/;

/**
 * Splits a line into tokens.
 * @param {string} line
 * @param {string} state Empty, or the open comment or the heredoc's delimiter from the line before.
 * @param {(text: string, kind: string) => void} [emit]
 * @returns {string} The state for the next line.
 */
export function scan(line, state, emit = () => {}) {
  const emitString = (/** @type {string} */ text) => {
    text.split(INTERPOLATION).forEach((part, index) => emit(part, index % 2 ? "template" : "string"));
  };
  if (line.length > MAX_LINE_CHARS) {
    emit(line, "");
    return state;
  }
  if (state === YAML) {
    const [, indent = "", key = "", value = "", comment = ""] = YAML_LINE.exec(line) ?? [];
    emit(indent, "");
    emit(key, "block");
    value.split(INTERPOLATION).forEach((part, index) => emit(part, index % 2 ? "template" : ""));
    emit(comment, "comment");
    return state;
  }
  if (state && state !== COMMENT) {
    if (line.trim() !== state) emitString(line);
    else emit(line, "block");
    return line.trim() === state ? "" : state;
  }
  let position = 0;
  const take = (/** @type {number} */ end, /** @type {string} */ kind) => {
    emit(line.slice(position, end), kind);
    position = end;
  };
  while (position < line.length) {
    if (state === COMMENT) {
      const end = line.indexOf("*/", position);
      take(end < 0 ? line.length : end + 2, "comment");
      if (end >= 0) state = "";
      continue;
    }
    TOKEN.lastIndex = position;
    const match = TOKEN.exec(line);
    take(match ? match.index : line.length, "");
    if (!match) break;
    const [token, lineComment, delimiter] = match;
    const end = token === '"' ? stringEnd(line, position) : position + token.length;
    const rest = line.slice(end);
    if (lineComment || token === COMMENT) take(end, "comment");
    else if (delimiter) take(end, "block");
    else if (/^\s*=(?![=>])/.test(rest) || (token === '"' && rest.startsWith(":"))) take(end, "key");
    else if (token === '"') emitString(line.slice(position, (position = end)));
    else if (/^(\d|(true|false|null)$)/.test(token)) take(end, "number");
    else if (/^\s*["{(]/.test(rest) || /^(for|in|if)$/.test(token)) take(end, "block");
    else take(end, "");
    state = token === COMMENT ? COMMENT : (delimiter ?? "");
  }
  return state;
}

/**
 * Returns the position after a quoted string, whose interpolations can contain quotes.
 * @param {string} line
 * @param {number} start
 * @returns {number}
 */
function stringEnd(line, start) {
  let depth = 0;
  for (let position = start + 1; position < line.length; position++) {
    const char = line[position];
    if (char === "\\") position++;
    else if (char === "{" && (depth > 0 || line[position - 1] === "$")) depth++;
    else if (char === "}" && depth > 0) depth--;
    else if (char === '"' && depth === 0) return position + 1;
  }
  return line.length;
}

/**
 * Appends a highlighted line to `parent`.
 * @param {Element} parent
 * @param {string} line
 * @param {string} state
 * @returns {string} The state for the next line.
 */
export function highlight(parent, line, state) {
  return scan(line, state, (text, kind) => {
    if (text) parent.append(kind ? element("span", `hl-${kind}`, text) : text);
  });
}
