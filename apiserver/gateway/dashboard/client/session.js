// The page's half of the session. It is useless without the other half, an HttpOnly cookie.

export const SESSION_KEY = "kubus.session";

/** @returns {string | null} */
export const session = () => localStorage.getItem(SESSION_KEY);

/** @param {string} token */
export const remember = (token) => localStorage.setItem(SESSION_KEY, token);

/** Returns whether there was a session. */
export function forget() {
  const existed = session() !== null;
  localStorage.removeItem(SESSION_KEY);
  return existed;
}
