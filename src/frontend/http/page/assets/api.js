// Asks the node. The token travels in a header and not in a cookie, so another site can't make the browser send it.

const TOKEN = "quoral-token";
const TIMEOUT_MS = 10_000;

/** An answer that is not a success. */
export class Refusal extends Error {
  /** @param {number} status @param {string} detail */
  constructor(status, detail) {
    super(detail);
    this.status = status;
  }
}

export const token = {
  get: () => sessionStorage.getItem(TOKEN),
  /** @param {string} value */
  set: (value) => sessionStorage.setItem(TOKEN, value),
  forget: () => sessionStorage.removeItem(TOKEN),
};

/** The path is relative, so that the page also works below a prefix of a proxy. @param {string} path */
export async function ask(path) {
  const response = await fetch(`page/${path}`, {
    headers: token.get() ? { authorization: `Bearer ${token.get()}` } : {},
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  if (response.ok) return response;
  const problem = await response.json().catch(() => ({}));
  throw new Refusal(response.status, problem.detail ?? `The answer has the status ${response.status}.`);
}

/** @param {unknown} error */
export function reasonOf(error) {
  return error instanceof Refusal ? error.message : "The node does not answer.";
}
