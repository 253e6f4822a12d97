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

/** The items of an upload. */
export type Items = Iterable<unknown> | AsyncIterable<unknown>;

/** Returns an upload's body. Synchronous items become one string, which every browser can send. */
export function uploadBody(
  input: unknown,
  items: Items,
  failed: (error: unknown) => void,
): BodyInit {
  if (Symbol.iterator in items) return [input ?? null, ...items].map(encode).join("");
  const source = items[Symbol.asyncIterator]();
  const bytes = (value: unknown) => new TextEncoder().encode(encode(value));
  return new ReadableStream({
    start: (controller) => controller.enqueue(bytes(input ?? null)),
    async pull(controller) {
      let line;
      try {
        const { done, value } = await source.next();
        if (!done) line = bytes(value);
      } catch (error) {
        failed(error); // `fetch` would report it as a network failure.
        await source.return?.();
        throw error;
      }
      if (line) controller.enqueue(line);
      else controller.close();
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
