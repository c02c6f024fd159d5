// Reads the history of changes.

import { request } from "./http.js";

const PATH = "/kubus/v1/history";
/** The page size when most changes are going to be left out. */
const FILTERED_PAGE_SIZE = 200;
/** The most requests for one list. */
const PAGE_LIMIT = 5;
const CONTROLLER = /^system:(kube-|node:|apiserver$)/;

/** @typedef {{ parameters: Record<string, string | undefined>, limit: number, withControllers: boolean }} HistoryQuery */
/** @typedef {{ items: Change[], retainedSince: string, hasMore: boolean }} Changes */

/** @param {Change} change */
export const isByController = ({ user }) => CONTROLLER.test(user);

/**
 * The newest changes.
 * @param {HistoryQuery} query
 * @param {AbortSignal} signal
 * @returns {Promise<Changes>}
 */
export async function loadChanges({ parameters, limit, withControllers }, signal) {
  /** @type {Change[]} */
  const items = [];
  const size = withControllers ? limit : Math.max(limit, FILTERED_PAGE_SIZE);
  // A page may be short, even empty, and still not be the last.
  for (let pages = 1, token = ""; ; pages++) {
    const page = await request(PATH, {
      query: { ...parameters, limit: size, continue: token },
      signal,
    });
    items.push(...page.items.filter((/** @type {Change} */ change) => withControllers || !isByController(change)));
    token = page.continue;
    if (!token || items.length >= limit || pages === PAGE_LIMIT) {
      return {
        items: items.slice(0, limit),
        retainedSince: page.retainedSince,
        hasMore: Boolean(token) || items.length > limit,
      };
    }
  }
}
