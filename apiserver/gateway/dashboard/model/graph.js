// Picks the part of the relations that concerns one object, and arranges it in columns.

import { compare } from "./format.js";

/** @typedef {[from: string, to: string]} Link */

/**
 * @param {Iterable<string>} starts
 * @param {Map<string, string[]>} next
 */
function reach(starts, next) {
  const found = new Set(starts);
  for (const id of found) for (const other of next.get(id) ?? []) found.add(other);
  return found;
}

/**
 * @param {Link[]} links
 * @param {0 | 1} end The end by which links are looked up.
 */
function adjacency(links, end) {
  const groups = Map.groupBy(links, (link) => link[end]);
  return new Map([...groups].map(([id, group]) => [id, group.map((link) => link[1 - end])]));
}

/**
 * What `focus` leads to, what leads to it, and what else leads to its pods, such as their Services.
 * @param {string} focus
 * @param {Link[]} links
 * @param {(id: string) => boolean} isPod
 */
export function neighbourhood(focus, links, isPod) {
  const below = reach([focus], adjacency(links, 0));
  return new Set([...below, ...reach([focus, ...[...below].filter(isPod)], adjacency(links, 1))]);
}

/**
 * Puts every node left of what it leads to, and orders each column to keep links from crossing.
 * @param {string[]} ids
 * @param {Link[]} links
 * @returns {string[][]}
 */
export function columnsOf(ids, links) {
  const [children, parents] = [adjacency(links, 0), adjacency(links, 1)];
  const column = new Map(ids.map((id) => [id, 0]));
  const of = (/** @type {string} */ id) => column.get(id) ?? 0;
  // The number of rounds is bounded, because owner references can form a cycle.
  const rounds = Math.min(ids.length, 12);
  for (let round = 0; round < rounds; round++)
    for (const [from, to] of links) column.set(to, Math.max(of(to), of(from) + 1));
  for (const id of ids.toSorted((one, other) => of(other) - of(one))) {
    const next = children.get(id);
    if (next) column.set(id, Math.max(of(id), Math.min(...next.map(of)) - 1));
  }
  const columns = [...Map.groupBy(ids.toSorted(), of)].sort(([one], [other]) => one - other).map(([, group]) => group);
  /** @type {Map<string, number>} */
  const offset = new Map();
  for (const group of columns) {
    const pull = (/** @type {string} */ id) => {
      const above = parents.get(id) ?? [];
      return above.reduce((sum, parent) => sum + (offset.get(parent) ?? 0), 0) / (above.length || 1);
    };
    group.sort((one, other) => compare(pull(one), pull(other)));
    for (const [row, id] of group.entries()) offset.set(id, row - (group.length - 1) / 2);
  }
  return columns;
}
