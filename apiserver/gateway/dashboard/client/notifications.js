// Receivers and silences, which the gateway reads and edits with the user's rights.

import { request } from "./http.js";
import { may } from "./objects.js";

const PATH = "/dashboard/api/notifications";

export const ADMINS_ONLY = "Receivers and silences belong to the cluster. Ask an administrator.";

/**
 * @param {AbortSignal} signal
 * @returns {Promise<{ receivers: Json[], silences: Record<string, import("../model/problems.js").Silence> }>}
 */
export const loadNotifications = (signal) => request(PATH, { signal });

/** @param {object} body An `Edit` of `apiserver/gateway/src/dashboard/notifications.rs`. */
export const editNotifications = (body) => request(PATH, { method: "PATCH", repeatable: !("add" in body), body });

export const mayEditNotifications = () => may("update", "secrets", "kube-system", "kubus-notifications");
