/** What a gateway's call carries besides its input: its client, and how it must be authorized. */
import type { AuthenticatedClient, GatewayClient } from "../contracts/gateway.ts";
import type { RangeRequest } from "../contracts/services.ts";

const claimPrefix = "client.";
/**
 * A claim that is no string travels as JSON text. This key lists the claims that only look like
 * that, such as the string "42". It is no `client.` key, so a digest of the claims leaves it out.
 */
const textClaimsKey = "client:text-claims";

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
  /** A stream of bytes may start with the item that describes them as a file. */
  readonly wantsFile?: boolean | undefined;
  /** The part of that file to send. Empty for all of it, and absent if the gateway runs release 10. */
  readonly part?: RangeRequest | undefined;
}

/** Returns the metadata that names a client. */
export function clientMetadata({ name, claims }: GatewayClient): Record<string, string> {
  const metadata: Record<string, string> = { client: name };
  const textClaims: string[] = [];
  for (const key in claims) {
    const value = jsonValueOf(claims[key]);
    if (value === undefined) continue;
    metadata[claimPrefix + key] = typeof value === "string" ? value : JSON.stringify(value);
    if (typeof value === "string" && decodeClaim(value) !== value) textClaims.push(key);
  }
  if (textClaims.length > 0) metadata[textClaimsKey] = JSON.stringify(textClaims);
  return metadata;
}

/** Returns what JSON makes of a value: a Date is a string, and a function is undefined. */
function jsonValueOf(value: unknown): unknown {
  if (typeof value !== "object" && typeof value !== "function") return value;
  const text: string | undefined = JSON.stringify(value);
  return text === undefined ? undefined : JSON.parse(text);
}

/** Returns the client that a call's metadata names, if any. */
export function clientOf(
  metadata: Readonly<Record<string, string>>,
): AuthenticatedClient | undefined {
  if (metadata.client === undefined) return undefined;
  const textClaims = decodeClaim(metadata[textClaimsKey] ?? "");
  // Without a prototype, a claim named by a user's input is not found by accident.
  const claims: Record<string, string> = Object.create(null);
  const typedClaims: Record<string, unknown> = Object.create(null);
  const otherNames: string[] = [];
  for (const [key, text] of Object.entries(metadata)) {
    if (!key.startsWith(claimPrefix)) continue;
    const name = key.slice(claimPrefix.length);
    const isText = Array.isArray(textClaims) && textClaims.includes(name);
    const value = isText ? text : decodeClaim(text);
    typedClaims[name] = value;
    if (typeof value === "string") claims[name] = text;
    else if (value !== null) otherNames.push(name);
  }
  const client = { name: metadata.client, claims, typedClaims };
  if (otherNames.length === 0) return client;
  // `JSON.stringify` would read every claim as text.
  const json = { ...client, claims: { ...claims } };
  for (const name of otherNames) refuseAsText(claims, name, typedClaims[name]);
  return Object.defineProperty(client, "toJSON", { value: () => json });
}

/** Returns the value other than a string that `JSON.stringify` has written, or else the text. */
function decodeClaim(text: string): unknown {
  if (!/^(?:[[{]|(?:true|false|null|-?\d[\d.e+-]*)$)/.test(text)) return text;
  try {
    const value: unknown = JSON.parse(text);
    return JSON.stringify(value) === text ? value : text;
  } catch {
    return text;
  }
}

/**
 * As text, `false` and 0 are truthy, and a list includes parts of its items. If the claim were absent
 * instead, a rule such as `claims.banned !== "true"` would allow everyone.
 */
function refuseAsText(claims: object, name: string, value: unknown): void {
  const kind = typeof value === "object" ? "an object" : `a ${typeof value}`;
  const type = Array.isArray(value) ? "a list" : kind;
  const message = `the claim "${name}" is ${type}, and no text: read it from client.typedClaims`;
  Object.defineProperty(claims, name, {
    enumerable: true,
    get(): never {
      throw new TypeError(message);
    },
  });
}
