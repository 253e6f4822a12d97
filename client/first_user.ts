/** Keeps a call's retries with the user who made it, even if another one signs in meanwhile. */

/** A token's times and id, which change when it is refreshed. */
const changingClaims = /^(exp|iat|nbf|auth_time|jti)$/;

/**
 * Chooses the token of each attempt: the first one, or a refresh of that JWT. Any other new token
 * may be a refresh too, so it gets its turn once the gateway has refused the first.
 */
export class FirstUser {
  #kept: string | undefined;
  /** True once the application has had no token, or a JWT of another subject. */
  #hasLeft = false;

  /** Gets the application's present token, and returns the one to send. */
  choose(present: string | undefined): string {
    const token = present ?? "";
    this.#kept ??= token;
    this.#hasLeft ||= !token || claimsOf(token)?.sub !== claimsOf(this.#kept)?.sub;
    if (identityOf(token) === identityOf(this.#kept)) this.#kept = token;
    return this.#kept;
  }

  /** Returns the token to send after a refusal: the fresh one, unless that is another user's. */
  replaceRefused(fresh: string): string | undefined {
    this.choose(fresh);
    if (!this.#hasLeft) this.#kept = fresh;
    return this.#kept;
  }
}

/** Returns the lasting claims of a JWT. Any other token is its own identity. */
function identityOf(token: string): string {
  const claims = claimsOf(token);
  if (!claims?.sub) return token;
  return JSON.stringify(
    Object.entries(claims).filter(([name]) => !changingClaims.test(name)).sort(),
  );
}

function claimsOf(token: string): Record<string, unknown> | undefined {
  try {
    return JSON.parse(atob(token.split(".")[1].replace(/-/g, "+").replace(/_/g, "/")));
  } catch {
    return undefined;
  }
}
