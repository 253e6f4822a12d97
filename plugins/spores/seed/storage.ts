/**
 * Storage for seed files: a folder, or a server that supports GET and PUT.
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
import { LruCache } from "../../shared/collections/lru_cache.ts";
import {
  type HttpClient,
  type JsonRequest,
  type JsonResponse,
  maxAnswerBytes,
} from "../../shared/http/client.ts";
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
  /** True if the last read of the main file has left open whether it is missing or forbidden. */
  isDenied?(): boolean;
}

/** The time limit of one read or write, in ms. */
export const timeoutMs = 10_000;
/** More than the files that one exchange reads. */
const maxDenied = 1000;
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

/** The objects of a server, by suffix. A method throws for a status that it does not list. */
export interface SeedObjects {
  /** Returns an object's JSON, or null if it is torn. */
  get(suffix: string, signal: AbortSignal): Promise<{ readonly value: unknown } | 403 | 404>;
  /** Returns 412 if the headers' condition fails, and 501 if the server does not support it. */
  put(
    suffix: string,
    value: object,
    headers: Readonly<Record<string, string>>,
    signal: AbortSignal,
  ): Promise<412 | 501 | undefined>;
}

/**
 * Stores the files as objects of a server.
 *
 * S3 answers 403 for a missing object unless the caller may list the bucket. Such a file counts as
 * missing, but it may also be another cluster's. So it is created only if it does not exist, and
 * then read back.
 */
export function objectStorage(
  location: string,
  objects: SeedObjects,
  cipher: RecordCipher,
): SeedStorage {
  /** The files whose last read was answered with 403. */
  const denied = new LruCache<boolean>(maxDenied);
  const get: JsonFiles["get"] = async (suffix, signal) => {
    const answer = await objects.get(suffix, signal);
    denied.set(suffix, answer === 403);
    return typeof answer === "number" ? undefined : answer.value;
  };
  const replace: JsonFiles["put"] = async (suffix, value, signal) => {
    const status = await objects.put(suffix, value, {}, signal);
    if (status === undefined) return;
    throw new MycnetError("unavailable", `PUT ${location}${suffix} returned HTTP ${status}`);
  };
  const put: JsonFiles["put"] = async (suffix, value, signal) => {
    if (!denied.get(suffix)) return await replace(suffix, value, signal);
    const status = await objects.put(suffix, value, { "if-none-match": "*" }, signal);
    if (status === 501) await replace(suffix, value, signal);
    await get(suffix, signal);
    if (denied.get(suffix)) {
      const problem = `${location}${suffix} exists, but GET returned HTTP 403: allow reading it`;
      throw new MycnetError("permission_denied", problem);
    }
    if (status !== 412) return;
    throw new MycnetError("conflict", `another node has just created ${location}${suffix}`);
  };
  return { ...storageOf(location, cipher, { get, put }), isDenied: () => denied.get("") === true };
}

/** Stores the files on an HTTP server. @param token Returns the bearer token, if any. */
export function httpStorage(
  location: string,
  client: HttpClient,
  token: () => Promise<string | undefined>,
  cipher: RecordCipher,
): SeedStorage {
  const ask = async (
    suffix: string,
    request: Pick<JsonRequest, "method" | "headers" | "body" | "signal">,
    expected: readonly number[],
  ): Promise<JsonResponse> => {
    const secret = await token();
    const bearer = secret === undefined ? undefined : { authorization: `Bearer ${secret}` };
    const url = location + suffix;
    const headers = { ...request.headers, ...bearer };
    const answer = await client.ask({ ...request, url, headers, timeoutMs });
    if (answer.status < 300 || expected.includes(answer.status)) return answer;
    throw new MycnetError("unavailable", `${request.method} ${url} returned HTTP ${answer.status}`);
  };
  return objectStorage(location, {
    async get(suffix, signal) {
      try {
        const { status, body } = await ask(suffix, { method: "GET", signal }, [403, 404]);
        return status === 403 || status === 404 ? status : { value: body ?? null };
      } catch (error) {
        if (codeOf(error) === "too_large") return { value: null };
        throw error;
      }
    },
    async put(suffix, body, headers, signal) {
      const { status } = await ask(suffix, { method: "PUT", headers, body, signal }, [412, 501]);
      return status === 412 || status === 501 ? status : undefined;
    },
  }, cipher);
}
