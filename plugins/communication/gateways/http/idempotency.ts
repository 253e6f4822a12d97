/**
 * Idempotency keys at a gateway, which remembers none itself: the session or the service does.
 *
 * A key is scoped to the client's name, so nodes receive a digest of both. The client's claims are
 * compared like the input, not added to the scope: a retry after a change of roles must be refused,
 * not run again.
 */
import { createHash } from "node:crypto";

/** A key that its client declares to be unguessable. */
const randomKey = /^random-.{22}/;

/** Returns the idempotency key that a client's key becomes in the cluster, at every gateway. */
export function clientKey(client: string, key: string): string {
  // An anonymous client is named by its address, which may change between two attempts.
  const scope = client.startsWith("anonymous:") && randomKey.test(key) ? "anonymous:" : client;
  return createHash("sha256").update(`${scope}\n${key}`).digest("base64url");
}
