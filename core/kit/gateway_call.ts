/** What a gateway's call carries besides its input: its client, and how it must be authorized. */
import type { AuthenticatedClient, GatewayClient } from "../contracts/gateway.ts";

const claimPrefix = "client.";

/** What a gateway demands of the server of one call. */
export interface GatewayTerms {
  /** A server without an `authorize` function must refuse the call. */
  readonly isRequired?: boolean | undefined;
  /** The gateway's `requireAuthorize` applies to the call. */
  readonly isStrict?: boolean | undefined;
  /** The time within which a service's stream must end once its client has lost permission. */
  readonly recheckMs?: number | undefined;
  /** The call ends after `authorize`, and reaches no middleware or handler. */
  readonly isRecheck?: boolean | undefined;
}

/** Returns the metadata that names a client. */
export function clientMetadata({ name, claims }: GatewayClient): Record<string, string> {
  const metadata: Record<string, string> = { client: name };
  for (const key in claims) {
    const value: unknown = claims[key];
    if (value === undefined) continue;
    metadata[claimPrefix + key] = typeof value === "string" ? value : JSON.stringify(value);
  }
  return metadata;
}

/** Returns the client that a call's metadata names, if any. */
export function clientOf(
  metadata: Readonly<Record<string, string>>,
): AuthenticatedClient | undefined {
  if (metadata.client === undefined) return undefined;
  // Without a prototype, a claim named by a user's input is not found by accident.
  const claims: Record<string, string> = Object.create(null);
  for (const [key, value] of Object.entries(metadata)) {
    if (key.startsWith(claimPrefix)) claims[key.slice(claimPrefix.length)] = value;
  }
  return { name: metadata.client, claims };
}
