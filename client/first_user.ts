/** Keeps a call's retries with the user who made it, even if another one signs in meanwhile. */

/** A token's times and id, which change when it is refreshed. */
const changingClaims = /^(exp|iat|nbf|auth_time|jti)$/;

/** Gets the application's present token, and returns the one to send. */
export type TokenChoice = (present: string | undefined) => string | undefined;

/** Returns a choice that keeps the first token, and replaces it only by a refresh of that JWT. */
export function firstUser(): TokenChoice {
  let kept: string | undefined;
  return (present) => {
    const token = present ?? "";
    if (kept === undefined || identityOf(token) === identityOf(kept)) kept = token;
    return kept;
  };
}

/** Returns the lasting claims of a JWT. Any other token is its own identity. */
function identityOf(token: string): string {
  try {
    const claims = JSON.parse(atob(token.split(".")[1].replace(/-/g, "+").replace(/_/g, "/")));
    const lasting = Object.entries(claims).filter(([name]) => !changingClaims.test(name));
    return claims.sub ? JSON.stringify(lasting.sort()) : token;
  } catch {
    return token;
  }
}
