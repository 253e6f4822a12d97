/** Asks a program's function for the keys for S3. */
import {
  type Host,
  MycnetError,
  raceTimeout,
  type S3CredentialProvider,
  textOf,
} from "../../../../core/mod.ts";
import type { Credentials } from "./credentials.ts";

/** Keys are renewed this long before they expire, in ms. */
const renewalMs = 5 * 60_000;
const timeoutMs = 20_000;

/** Returns a function that caches a provider's keys. It throws `unavailable` or `config_invalid`. */
export function providedCredentials(
  host: Host,
  provider: S3CredentialProvider,
): () => Promise<Credentials> {
  let cached: Credentials | undefined;
  let renewAt = 0;
  return async () => {
    if (cached !== undefined && host.wallTime() < renewAt) return cached;
    const provided = await raceTimeout(host, timeoutMs, Promise.try(provider), () => {
      throw new Error(`no answer within ${timeoutMs} ms`);
    }).catch((cause) => {
      const message = `the provider of S3 credentials has failed: ${textOf(cause)}`;
      throw new MycnetError("unavailable", message, { cause, remedy: "Check its source of keys." });
    });
    cached = {
      accessKeyId: checked("accessKeyId", provided?.accessKeyId),
      secretAccessKey: checked("secretAccessKey", provided.secretAccessKey),
      sessionToken: provided.sessionToken
        ? checked("sessionToken", provided.sessionToken)
        : undefined,
    };
    renewAt = Number(provided.expiration ?? 0) - renewalMs;
    return cached;
  };
}

/** The error for an invalid header would quote the key. */
function checked(field: string, value: unknown): string {
  if (typeof value === "string" && /^[ -~]+$/.test(value)) return value;
  const message = `the provider of S3 credentials must return ${field} as one line of ASCII`;
  throw new MycnetError("config_invalid", message, { remedy: "" });
}
