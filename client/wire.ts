/**
 * The wire format: JSON, with newline-delimited JSON for uploads and server-sent events for
 * streams.
 *
 * Bytes, bigints, dates, maps, sets, special numbers and undefined are encoded as objects with one
 * key, such as `{"$bigint": "1"}`.
 */

const readers: Readonly<Record<string, (inner: never) => unknown>> = {
  $bytes: (text: string) => Uint8Array.from(atob(text), (it) => it.charCodeAt(0)),
  $bigint: BigInt,
  $date: (text: string) => new Date(text),
  $number: Number,
  $undefined: () => undefined,
  $map: (pairs: unknown[]) => new Map(pairs.map(read) as [unknown, unknown][]),
  $set: (values: unknown[]) => new Set(values.map(read)),
  $plain: (object: object) => mapValues(object, read),
};

function mapValues(object: object, change: (value: unknown) => unknown): object {
  const entries = Object.entries(object).filter(([, it]) => it !== undefined);
  return Object.fromEntries(entries.map(([key, it]) => [key, change(it)]));
}

function wrapperOf(object: object): string | undefined {
  const keys = Object.keys(object);
  return keys.length === 1 && Object.hasOwn(readers, keys[0]) ? keys[0] : undefined;
}

function read(json: unknown): unknown {
  if (typeof json !== "object" || json === null) return json;
  if (Array.isArray(json)) return json.map(read);
  const key = wrapperOf(json);
  return key ? readers[key]((json as Record<string, never>)[key]) : mapValues(json, read);
}

function write(value: unknown): unknown {
  if (typeof value === "bigint") return { $bigint: `${value}` };
  if (Object.is(value, -0)) return { $number: "-0" };
  if (typeof value === "number" && !isFinite(value)) return { $number: `${value}` };
  if (value === undefined) return { $undefined: true };
  if (value === null) return null;
  if (["string", "number", "boolean"].includes(typeof value)) return value;
  if (Array.isArray(value)) return value.map(write);
  if (value instanceof Date) return { $date: value.toISOString() };
  if (value instanceof Map) return { $map: [...value].map(write) };
  if (value instanceof Set) return { $set: [...value].map(write) };
  if (value instanceof Uint8Array) {
    return { $bytes: btoa(Array.from(value, (it) => String.fromCharCode(it)).join("")) };
  }
  // A file or a URL has no keys, and would arrive as an empty object.
  const kind = Object.prototype.toString.call(value);
  if (kind !== "[object Object]") throw new TypeError(`${kind} cannot be sent`);
  const plain = mapValues(value, write);
  return wrapperOf(plain) ? { $plain: plain } : plain;
}

/** Encodes a value as one line. */
export const encode = (value: unknown): string => `${JSON.stringify(write(value))}\n`;

/** Decodes a value. */
export const decode = (text: string): unknown => read(JSON.parse(text));

/** The items of an upload, or a file. */
export type Upload = Iterable<unknown> | AsyncIterable<unknown> | Blob | ReadableStream;

/** True for the second argument of a method with `upload`. Others take their options there. */
export function isUpload(value: object | undefined): value is Upload {
  return isFile(value) || Symbol.iterator in Object(value) || Symbol.asyncIterator in Object(value);
}

/** True for a `Blob` or a byte stream. The chunks of any other stream are items. */
export function isFile(value: unknown): value is Blob | ReadableStream<Uint8Array> {
  if (value instanceof Blob) return true;
  try {
    (value as ReadableStream).getReader({ mode: "byob" }).releaseLock();
    return true;
  } catch {
    return false;
  }
}

/** What an upload reports to its call. */
export interface UploadEvents {
  /** Its source has thrown. `fetch` would report that as a network failure. */
  failed(error: unknown): void;
  sending(bytes: number): void;
}

/** Returns an upload's body. Synchronous items become one string, which every browser can send. */
export function uploadBody(input: unknown, upload: Upload, events: UploadEvents): BodyInit {
  if (upload instanceof Blob) {
    events.sending(upload.size);
    return upload;
  }
  if (Symbol.iterator in upload) {
    const text = [input ?? null, ...upload].map(encode).join("");
    events.sending(text.length);
    return text;
  }
  const isRaw = isFile(upload);
  const source = (upload as AsyncIterable<unknown>)[Symbol.asyncIterator]();
  const bytes = (value: unknown) => new TextEncoder().encode(encode(value));
  return new ReadableStream({
    start(controller) {
      if (!isRaw) controller.enqueue(bytes(input ?? null));
    },
    async pull(controller) {
      let chunk;
      try {
        const { done, value } = await source.next();
        if (!done) chunk = isRaw ? value as Uint8Array : bytes(value);
      } catch (error) {
        events.failed(error);
        await source.return?.();
        throw error;
      }
      if (!chunk) return controller.close();
      events.sending(chunk.length);
      controller.enqueue(chunk);
    },
    cancel: async () => void await source.return?.(),
  });
}

/** Parses a gateway's server-sent events, each of which has a name and one line of data. */
export async function* events(
  next: () => Promise<ReadableStreamReadResult<Uint8Array>>,
): AsyncGenerator<[name: string, value: unknown]> {
  const decoder = new TextDecoder();
  let rest = "";
  let name = "";
  for (let chunk; !(chunk = await next()).done;) {
    const lines = decoder.decode(chunk.value, { stream: true }).split("\n");
    lines[0] = rest + lines[0];
    rest = lines.pop()!;
    for (const line of lines) {
      if (line.startsWith("event:")) name = line.slice(6).trim();
      else if (line.startsWith("data:")) yield [name, decode(line.slice(5))];
    }
  }
}
