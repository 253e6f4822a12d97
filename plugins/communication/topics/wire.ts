/** The requests between publishers and subscribers. protocols/link/README.md specifies them. */
import { decode, encode, encodeShared } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import { type PeerLink, type TopicSubject, withoutCodegen } from "../../../core/mod.ts";
import { maxTopics } from "../../shared/calls/topic_record.ts";

export const frameType: number = messageTypes["topic.feed"];
export const noBytes: Uint8Array = new Uint8Array(0);
/** The most subscriptions of one node. */
export const maxSubscriptions = 50_000;
const firstBufferBytes = 1024;

/** The routes of the requests. */
export type Route = "refresh" | "filters" | "values" | "close";

/** The body of `filters`: a publisher asks what has changed since the version that it has. */
export interface FiltersRequest {
  /** Identifies the feed. */
  readonly feed: string;
  /** The hashes of the topics that the sender publishes. */
  readonly topics: readonly number[];
  /** The hashes of the topics whose values it has published without knowing of this subscriber. */
  readonly missed: readonly number[];
  /** Identifies the subscriber's table, which is new after a restart. */
  readonly table: string;
  readonly version: number;
}

/** A subscription's id, and its filter. Null means that it has ended. */
export type FilterChange = readonly [id: number, filter: readonly (string | null)[] | null];

/** The response to `filters`. */
export interface FiltersResponse {
  readonly table: string;
  readonly version: number;
  /** True if the changes replace all earlier filters. */
  readonly isSnapshot: boolean;
  readonly changes: readonly FilterChange[];
}

/** The first part of the body of `values`. */
export interface BatchHeader {
  readonly feed: string;
  readonly sequence: number;
  /** The names of the topics of which values were lost before this batch. */
  readonly lost: readonly string[];
}

const id = z.string().max(64);
const hashes = z.array(z.number()).max(maxTopics);
const filter = z.array(z.string().max(256).nullable()).max(9);

/** Returns a function that decodes a body, and throws if it is malformed. */
function reader<T>(schema: z.ZodType<T>): (body: Uint8Array) => T {
  return (body) => schema.parse(decode(body), withoutCodegen);
}

export const readRefresh: (body: Uint8Array) => { topics: number[] } = reader(
  z.object({ topics: hashes }),
);
export const readClose: (body: Uint8Array) => { feed: string } = reader(z.object({ feed: id }));
export const readFiltersRequest: (body: Uint8Array) => FiltersRequest = reader(
  z.object({ feed: id, topics: hashes, missed: hashes, table: id, version: z.int() }),
);
export const readFiltersResponse: (body: Uint8Array) => FiltersResponse = reader(z.object({
  table: id,
  version: z.int(),
  isSnapshot: z.boolean(),
  changes: z.array(z.tuple([z.int(), filter.nullable()])).max(maxSubscriptions),
}));
const readHeader = reader<BatchHeader>(
  z.object({ feed: id, sequence: z.int(), lost: z.array(z.string()).max(maxTopics) }),
);

/** Returns the response to `values` or `refresh`, which is empty unless the policy has refused. */
export function writeRefusal(reason: string | undefined): Uint8Array {
  return reason === undefined ? noBytes : encode(reason);
}

/** Reads such a response. @throws if it is malformed. */
export function readRefusal(body: Uint8Array): string | undefined {
  return body.length === 0 ? undefined : String(decode(body)).slice(0, 1000);
}

/** Hashes a topic's name with 32-bit FNV-1a. A collision only costs a needless link. */
export function topicHash(name: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < name.length; at++) hash = Math.imul(hash ^ name.charCodeAt(at), 0x01000193);
  return hash >>> 0;
}

/** Values that are sent in one request. It copies them, so it retains nothing else. */
export class Batch {
  readonly topics: Set<string> = new Set();
  count = 0;
  /** The size of the parts so far, in bytes. */
  bytes = 0;
  #buffer: Uint8Array;
  #subject: TopicSubject = [];

  /** @param capacity the bytes to allocate at once. The buffer grows if they are too few. */
  constructor(capacity = 0) {
    this.#buffer = capacity === 0 ? noBytes : new Uint8Array(capacity);
  }

  add(subject: TopicSubject, value: Uint8Array): void {
    if (isSameSubject(subject, this.#subject)) this.#append(noBytes);
    else {
      this.#append(encodeShared(subject));
      this.#subject = subject;
      this.topics.add(subject[0]!);
    }
    this.#append(value);
    this.count++;
  }

  /** Returns the body of the request. */
  toBody(header: BatchHeader): Uint8Array {
    const first = encodeShared(header);
    const body = new Uint8Array(4 + first.length + this.bytes);
    writePart(body, 0, first);
    body.set(this.#buffer.subarray(0, this.bytes), 4 + first.length);
    return body;
  }

  #append(part: Uint8Array): void {
    const end = this.bytes + 4 + part.length;
    if (end > this.#buffer.length) {
      const grown = new Uint8Array(Math.max(end, 4 * this.#buffer.length, firstBufferBytes));
      grown.set(this.#buffer);
      this.#buffer = grown;
    }
    writePart(this.#buffer, this.bytes, part);
    this.bytes = end;
  }
}

function writePart(into: Uint8Array, offset: number, part: Uint8Array): void {
  const { length } = part;
  into[offset] = length >>> 24;
  into[offset + 1] = length >>> 16;
  into[offset + 2] = length >>> 8;
  into[offset + 3] = length;
  if (length > 0) into.set(part, offset + 4);
}

function isSameSubject(a: TopicSubject, b: TopicSubject): boolean {
  if (a.length !== b.length) return false;
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false;
  return true;
}

/** Reads the body of a {@linkcode Batch}. Its methods throw if that is malformed. */
export class BatchReader {
  readonly header: BatchHeader;
  readonly #body: Uint8Array;
  readonly #view: DataView;
  #offset = 0;

  constructor(body: Uint8Array) {
    this.#body = body;
    this.#view = new DataView(body.buffer, body.byteOffset, body.length);
    this.header = readHeader(this.readPart());
  }

  get hasMore(): boolean {
    return this.#offset < this.#body.length;
  }

  /** Returns undefined if the subject is that of the previous value. */
  readSubject(): TopicSubject | undefined {
    if (this.#view.getUint32(this.#offset) === 0) {
      this.#offset += 4;
      return undefined;
    }
    const subject = decode(this.readPart());
    if (Array.isArray(subject) && subject.every(isString)) return subject;
    throw new Error("a subject is not a list of strings");
  }

  /** Returns a view of the body. */
  readPart(): Uint8Array {
    const start = this.#offset + 4;
    this.#offset = start + this.#view.getUint32(this.#offset);
    if (this.#offset > this.#body.length) throw new Error("a batch is cut short");
    return this.#body.subarray(start, this.#offset);
  }
}

function isString(value: unknown): boolean {
  return typeof value === "string";
}

/** Sends a request, and resolves with a copy of the response. A link answers or breaks. */
export function sendRequest(link: PeerLink, route: Route, body: Uint8Array): Promise<Uint8Array> {
  return new Promise((resolve, reject) => {
    link.open(frameType, { route }, body, false, {
      item() {},
      end() {},
      writable() {},
      response: (_fields, answer) => resolve(new Uint8Array(answer)),
      failure: () => reject(new Error(`"${link.peer.id}" failed the request "${route}"`)),
      closed: ({ message }) => reject(new Error(message)),
    });
  });
}
