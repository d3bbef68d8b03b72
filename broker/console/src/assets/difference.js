// Two texts side by side, with the lines that differ marked.

import { h } from "./dom.js";
import { count } from "./format.js";

/** Pairs of lines that are compared. Beyond that, everything between the common beginning and end counts as changed. */
const PAIRS_MAX = 4_000_000;
/** Rows that are drawn. */
const ROWS_MAX = 5_000;

/** The lines that both lists have, in order, as pairs of indexes. */
function common(left, right) {
  let start = 0;
  let end = 0;
  const shorter = Math.min(left.length, right.length);
  while (start < shorter && left[start] === right[start]) start += 1;
  while (start + end < shorter && left.at(-1 - end) === right.at(-1 - end)) end += 1;
  const pairs = Array.from({ length: start }, (_, index) => [index, index]);
  const [height, width] = [left.length - start - end, right.length - start - end];
  if (height * width <= PAIRS_MAX) {
    // How many lines the two have in common from each pair of places on.
    const ahead = Array.from({ length: height + 1 }, () => new Uint16Array(width + 1));
    const isSame = (row, column) => left[start + row] === right[start + column];
    for (let row = height - 1; row >= 0; row -= 1) {
      for (let column = width - 1; column >= 0; column -= 1) {
        ahead[row][column] = isSame(row, column) ? ahead[row + 1][column + 1] + 1 : Math.max(ahead[row + 1][column], ahead[row][column + 1]);
      }
    }
    for (let row = 0, column = 0; row < height && column < width;) {
      if (isSame(row, column)) pairs.push([start + row++, start + column++]);
      else if (ahead[row + 1][column] >= ahead[row][column + 1]) row += 1;
      else column += 1;
    }
  }
  for (; end > 0; end -= 1) pairs.push([left.length - end, right.length - end]);
  return pairs;
}

/** Rows of [left index, right index, whether they differ]; a side that has no line there is null. */
function aligned(left, right) {
  // A line that only gained a comma, because another follows it now, has not changed.
  const bare = (lines) => lines.map((line) => line.replace(/,$/, ""));
  const rows = [];
  let [one, other] = [0, 0];
  for (const [oneEnd, otherEnd] of [...common(bare(left), bare(right)), [left.length, right.length]]) {
    while (one < oneEnd || other < otherEnd) rows.push([one < oneEnd ? one++ : null, other < otherEnd ? other++ : null, true]);
    if (one < left.length) rows.push([one++, other++, false]);
  }
  return rows;
}

/** Gives {element, added, removed}. Without `before`, the element shows `after` alone. */
export function difference(before, after) {
  const [left, right] = [before ?? after, after].map((text) => text.trimEnd().split("\n"));
  const rows = aligned(left, right);
  const side = (lines, index, kind, sign) => (index === null ? h("div", { class: "line absent" })
    : h("div", { class: `line ${kind}` }, h("span", { class: "number" }, index + 1, sign), h("span", {}, lines[index])));
  const drawn = rows.slice(0, ROWS_MAX).map(([one, other, differs]) => [
    before === undefined ? null : side(left, one, differs ? "removed" : "before", differs ? " −" : "  "), side(right, other, differs ? "added" : "", differs ? " +" : "  ")]);
  const changed = (index) => rows.filter((row) => row[2] && row[index] !== null).length;
  return {
    element: [h("div", { class: before === undefined ? "lines" : "lines sides" }, drawn),
      rows.length > ROWS_MAX ? h("div", { class: "pager" }, `Showing the first ${count(ROWS_MAX)} of ${count(rows.length)} lines. “ottla schema get” prints all of them.`) : null],
    removed: changed(0),
    added: changed(1),
  };
}
