// Who the user is and what they may do.

import { ApiError, request } from "./http.js";
import { forget, remember } from "./session.js";

const SESSION_PATH = "/dashboard/api/session";

/** @typedef {{ username: string, groups?: string[] }} User */

/** @param {{ ticket: string } | { token: string }} body */
export async function signIn(body) {
  remember((await request(SESSION_PATH, { method: "POST", repeatable: true, body, anonymous: true })).session);
}

export async function signOut() {
  // The request takes the token at once. The browser forgets it even if no gateway responds.
  const ending = request(SESSION_PATH, { method: "DELETE", repeatable: true });
  forget();
  try {
    await ending;
  } catch (error) {
    const { code, sentence } = ApiError.from(error);
    const outcome = "This browser has signed out, but a copy of its session would work until it expires.";
    if (code !== 401) alert(`${outcome} ${sentence}`);
  }
  location.reload();
}

/**
 * The user, or null if nobody is signed in. Behind `kubectl proxy` there is a user without a session.
 * @returns {Promise<User | null>}
 */
export async function whoAmI() {
  const body = {
    apiVersion: "authentication.k8s.io/v1",
    kind: "SelfSubjectReview",
  };
  try {
    const review = await request("/apis/authentication.k8s.io/v1/selfsubjectreviews", {
      method: "POST",
      repeatable: true,
      body,
    });
    return review.status.userInfo.username === "system:anonymous" ? null : review.status.userInfo;
  } catch (error) {
    if ([401, 403].includes(ApiError.from(error).code)) return null;
    throw error;
  }
}

/**
 * Whether the user may do something. It only decides which buttons are enabled, so a failed review counts as yes.
 * @param {{ verb: string, group?: string, resource: string, subresource?: string, namespace?: string, name?: string }} resourceAttributes
 * @returns {Promise<boolean>}
 */
export function can(resourceAttributes) {
  const body = {
    apiVersion: "authorization.k8s.io/v1",
    kind: "SelfSubjectAccessReview",
    spec: { resourceAttributes },
  };
  return request("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", {
    method: "POST",
    repeatable: true,
    body,
  }).then(
    (review) => review.status.allowed === true,
    () => true,
  );
}
