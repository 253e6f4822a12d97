/**
 * Idempotency keys at a gateway, which remembers none itself: the session or the service does.
 *
 * A key is scoped to the client's name, so nodes receive a digest of both. The client's claims are
 * compared like the input, not added to the scope: a retry after a change of roles must be refused,
 * not run again.
 */
import { createHash } from "node:crypto";
import { invalidFields } from "../../../shared/http/body.ts";

/** A key that cannot be guessed: it contains a UUID, or its client declares it to be random. */
const unguessableKey = /^random-.{22}|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}/i;
/** The key that `@mycnet/client` gives to a session's call that has none. */
const automaticKey = /^random-\d+-\d+-\d+-\d+$/;

/**
 * Returns the idempotency key that a client's key becomes in the cluster, at every gateway.
 *
 * Anonymous clients share one scope. Their names are addresses, which may change between two
 * attempts, and behind a proxy are the same for everybody.
 * @throws `invalid_argument` for an anonymous client's key that another one might use too.
 */
export function clientKey(client: string, key: string): string {
  const isAnonymous = client.startsWith("anonymous:");
  if (isAnonymous && !unguessableKey.test(key)) {
    const message = "must contain a random UUID, because all anonymous clients share their keys";
    throw invalidFields([{ field: "idempotency-key", message }]);
  }
  const scope = isAnonymous ? "anonymous:" : client;
  return createHash("sha256").update(`${scope}\n${key}`).digest("base64url");
}

/** True for a key that `@mycnet/client` has made up, and repeats only for a few minutes. */
export function isAutomaticKey(key: string): boolean {
  return automaticKey.test(key);
}
