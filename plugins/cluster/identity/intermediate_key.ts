/** The private key of a full node's intermediate CA. */
import type { Host } from "../../../core/mod.ts";
import { readSecret, writeSecret } from "../../shared/storage/state_files.ts";
import { generatePrivateKey } from "./keys.ts";

/** The reads that are under way, by path. */
const pending = new Map<string, Promise<string>>();

/**
 * Returns the key in a file, and creates that if it is missing.
 *
 * Two plugins may renew the intermediate CA at once. If each created a key, the certificate of one
 * could end up beside the key of the other. So concurrent callers share one result.
 */
export function ensureIntermediateKey(
  path: string,
  host: Pick<Host, "randomBytes">,
): Promise<string> {
  return pending.getOrInsertComputed(
    path,
    () => readOrCreate(path, host).finally(() => pending.delete(path)),
  );
}

async function readOrCreate(path: string, host: Pick<Host, "randomBytes">): Promise<string> {
  const stored = await readSecret(path);
  if (stored !== undefined) return stored;
  const created = generatePrivateKey();
  await writeSecret(path, created, host);
  return created;
}
