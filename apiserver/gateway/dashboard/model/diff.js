// Compares two texts by lines.

/** The largest table of common subsequences. Beyond it, the differing middle counts as replaced. */
const CELL_LIMIT = 4_000_000;

/** @typedef {{ sign: " " | "-" | "+", text: string }} DiffLine */

/**
 * @param {string} before
 * @param {string} after
 * @returns {DiffLine[]}
 */
export function diffLines(before, after) {
  const [old, current] = [before, after].map((text) => (text ? text.replace(/\n$/, "").split("\n") : []));
  const shortest = Math.min(old.length, current.length);
  let [head, tail] = [0, 0];
  while (head < shortest && old[head] === current[head]) head++;
  while (head + tail < shortest && old.at(-1 - tail) === current.at(-1 - tail)) tail++;
  const middle = align(old.slice(head, old.length - tail), current.slice(head, current.length - tail));
  return [...signed(" ", old.slice(0, head)), ...middle, ...signed(" ", old.slice(old.length - tail))];
}

/** @type {(sign: DiffLine["sign"], lines: string[]) => DiffLine[]} */
const signed = (sign, lines) => lines.map((text) => ({ sign, text }));

/**
 * @param {string[]} old
 * @param {string[]} current
 */
function align(old, current) {
  /** @type {DiffLine[]} */
  const lines = [];
  let [i, j] = [0, 0];
  if (old.length * current.length <= CELL_LIMIT) {
    const common = Array.from({ length: old.length + 1 }, () => new Uint16Array(current.length + 1));
    for (let a = old.length - 1; a >= 0; a--) {
      for (let b = current.length - 1; b >= 0; b--) {
        common[a][b] = old[a] === current[b] ? common[a + 1][b + 1] + 1 : Math.max(common[a + 1][b], common[a][b + 1]);
      }
    }
    while (i < old.length && j < current.length) {
      if (old[i] === current[j]) {
        lines.push({ sign: " ", text: old[i++] });
        j++;
      } else if (common[i + 1][j] >= common[i][j + 1]) lines.push({ sign: "-", text: old[i++] });
      else lines.push({ sign: "+", text: current[j++] });
    }
  }
  return [...lines, ...signed("-", old.slice(i)), ...signed("+", current.slice(j))];
}
