/**
 * Storage for seed files: a folder, or a URL that supports GET and PUT.
 *
 * A file holds the spores of one signer, as JSON. With a state key that JSON is encrypted and
 * stored in the field `encrypted` of an outer object.
 */
import { type SignedSpore, sporeLimits } from "@mycnet/protocols/spore";
import { dirname } from "node:path";
import { z } from "zod";
import {
  codeOf,
  type Host,
  MycnetError,
  orAborted,
  raceTimeout,
  readText,
  SerialQueue,
  withTimeout,
} from "../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../shared/storage/formats.ts";
import { type HttpClient, maxAnswerBytes } from "../../shared/http/client.ts";
import { RecordCipher } from "../../shared/storage/record_cipher.ts";
import { publicMode, writeFileAtomic } from "../../shared/storage/state_files.ts";

/** Files named by a suffix of the location. All methods reject if the storage is unreachable. */
export interface SeedStorage {
  readonly location: string;
  /**
   * Reads a file. Returns undefined if it is missing, and an empty list if it is torn or not a seed
   * file.
   * @throws `format_too_new`, `state_key_missing`.
   */
  read(suffix: string, signal: AbortSignal): Promise<SignedSpore[] | undefined>;
  /** Replaces a file atomically. */
  write(suffix: string, spores: readonly SignedSpore[], signal: AbortSignal): Promise<void>;
  /** Rewrites a readable file that is not in the configured form, or has a former key. */
  reencode(suffix: string, signal: AbortSignal): Promise<void>;
}

const timeoutMs = 10_000;
/**
 * How long an aborted operation is still awaited, so that a stopped node does not write afterwards.
 */
const graceMs = 2000;
/**
 * More than the largest file can hold of real spores. Each invalid entry costs a hundred times its
 * size to parse.
 */
const maxSpores = 50_000;
const bytes = z.base64().transform((it) => Uint8Array.fromBase64(it));
const file = z.object({
  version: z.literal(formatVersions["seed file"]).optional(),
  chain: z.array(bytes).max(sporeLimits.chainLength),
  spores: z.array(z.tuple([bytes, bytes])).max(maxSpores),
});

const encryptedFile = z.object({ encrypted: bytes });
const label = "seed file";

function packed(spores: readonly SignedSpore[], cipher: RecordCipher): object {
  const plain: z.input<typeof file> = {
    version: formatVersions["seed file"],
    chain: spores[0][2].map((it) => it.toBase64()),
    spores: spores.map(([signed, signature]) => [signed.toBase64(), signature.toBase64()]),
  };
  if (!cipher.encrypts) return plain;
  const record = cipher.encode(label, new TextEncoder().encode(JSON.stringify(plain)));
  return { version: plain.version, encrypted: record.toBase64() };
}

function unpacked(place: string, value: unknown, cipher: RecordCipher): SignedSpore[] {
  checkFormat("seed file", place, Object(value).version);
  const record = encryptedFile.safeParse(value).data?.encrypted;
  try {
    if (record) value = JSON.parse(new TextDecoder().decode(cipher.decode(label, record, place)));
  } catch (error) {
    if (error instanceof SyntaxError || codeOf(error) === "corrupted") return [];
    throw error;
  }
  const { data } = file.safeParse(value);
  return data?.spores.map((it) => [...it, data.chain]) ?? [];
}

/** Reads and writes JSON files. `get` gives undefined for a missing file, and null for a torn one. */
interface JsonFiles {
  get(suffix: string, signal: AbortSignal): Promise<unknown>;
  put(suffix: string, value: object, signal: AbortSignal): Promise<void>;
}

function storageOf(location: string, cipher: RecordCipher, { get, put }: JsonFiles): SeedStorage {
  return {
    location,
    async read(suffix, signal) {
      const value = await get(suffix, signal);
      return value === undefined ? undefined : unpacked(location + suffix, value, cipher);
    },
    write: (suffix, spores, signal) => put(suffix, packed(spores, cipher), signal),
    async reencode(suffix, signal) {
      const value = await get(suffix, signal);
      const record = encryptedFile.safeParse(value).data?.encrypted;
      if (record === undefined ? !cipher.encrypts : cipher.isCurrent(record)) return;
      const spores = unpacked(location + suffix, value, cipher);
      if (spores.length > 0) await put(suffix, packed(spores, cipher), signal);
    },
  };
}

/** Stores the files in a folder, which is created if needed. */
export function folderStorage(
  location: string,
  host: Host,
  cipher: RecordCipher = RecordCipher.of(host),
): SeedStorage {
  // A hung mount blocks the calling thread, so only one operation runs at a time.
  const turns = new SerialQueue(32, "reads and writes are already queued for the seed folder");
  const inTime = <T>(signal: AbortSignal, work: () => Promise<T>) =>
    withTimeout({ host, ms: timeoutMs, what: dirname(location), signal }, (late) => {
      const done = turns.take(() => late.aborted ? Promise.reject(late.reason) : work());
      return orAborted(done, late).finally(() => raceTimeout(host, graceMs, done, () => undefined));
    });
  return storageOf(location, cipher, {
    get: (suffix, signal) =>
      inTime(signal, async () => {
        try {
          const { isFile, size } = await Deno.stat(location + suffix);
          if (!isFile || size > maxAnswerBytes) return null;
          const text = await readText(location + suffix, { signal, lossy: true });
          return JSON.parse(text);
        } catch (error) {
          if (error instanceof Deno.errors.NotFound) return undefined;
          if (error instanceof SyntaxError) return null;
          throw error;
        }
      }),
    put: (suffix, value, signal) =>
      inTime(signal, async () => {
        await Deno.mkdir(dirname(location), { recursive: true });
        await writeFileAtomic(
          location + suffix,
          `${JSON.stringify(value)}\n`,
          publicMode,
          host.id(),
        );
      }),
  });
}

/** Stores the files on an HTTP server. @param token Returns the bearer token, if any. */
export function httpStorage(
  location: string,
  client: HttpClient,
  token: () => Promise<string | undefined>,
  cipher: RecordCipher,
): SeedStorage {
  const ask = async (
    method: "GET" | "PUT",
    suffix: string,
    signal: AbortSignal,
    body?: unknown,
  ) => {
    const secret = await token();
    const headers = { ...secret !== undefined && { authorization: `Bearer ${secret}` } };
    const url = location + suffix;
    const answer = await client.ask({ url, method, headers, body, timeoutMs, signal });
    if (answer.status < 300 || method === "GET" && answer.status === 404) return answer;
    throw new MycnetError("unavailable", `${method} ${url} returned HTTP ${answer.status}`);
  };
  return storageOf(location, cipher, {
    async get(suffix, signal) {
      try {
        const { status, body } = await ask("GET", suffix, signal);
        return status === 404 ? undefined : body ?? null;
      } catch (error) {
        if (codeOf(error) === "too_large") return null;
        throw error;
      }
    },
    put: async (suffix, value, signal) => void await ask("PUT", suffix, signal, value),
  });
}
