/** Writes and reads the body of a `values` request. */
import { decode, encodeShared } from "@mycnet/protocols/codec";
import type { TraceContext } from "@mycnet/protocols/frame";
import type { TopicSubject } from "../../../core/mod.ts";
import { formatTraceparent, parseTraceparent } from "../../shared/calls/tracing.ts";
import { type BatchHeader, maxBatchValues, noBytes, readHeader } from "./wire.ts";

/** A batch is complete at this size, in bytes. */
export const batchBytes = 48 * 1024;
const firstBufferBytes = 1024;
/** The length before each part, in bytes. */
const lengthBytes = 4;

/** An encoded value, with what travels beside it. */
export interface TopicValue {
  readonly subject: TopicSubject;
  readonly bytes: Uint8Array;
  /** The trace within which it was published. */
  readonly trace: TraceContext | undefined;
}

/** Values that are sent in one request. It copies them, so it retains nothing else. */
export class Batch {
  readonly topics: Set<string> = new Set();
  count = 0;
  /** The size of the parts so far, in bytes. */
  bytes = 0;
  #buffer: Uint8Array;
  #subject: TopicSubject = [];
  #traces: [number, string][] | undefined;

  /** @param willFill true to allocate the room of a complete batch at once. */
  constructor(willFill = false) {
    this.#buffer = willFill ? new Uint8Array(batchBytes + 2 * lengthBytes) : noBytes;
  }

  hasRoomFor({ bytes }: TopicValue): boolean {
    return this.bytes + bytes.length <= batchBytes && this.count < maxBatchValues;
  }

  add({ subject, bytes, trace }: TopicValue): void {
    if (isSameSubject(subject, this.#subject)) this.#append(noBytes);
    else {
      this.#append(encodeShared(subject));
      this.#subject = subject;
      this.topics.add(subject[0]!);
    }
    this.#append(bytes);
    if (trace !== undefined) {
      this.#traces ??= [];
      this.#traces.push([this.count, formatTraceparent(trace)]);
    }
    this.count++;
  }

  /** Calls `visit` with each value, whose bytes are a view of this batch. */
  forEach(visit: (value: TopicValue) => void): void {
    readValues(new PartReader(this.#buffer.subarray(0, this.bytes)), this.#traces, visit);
  }

  /** Returns the body of the request, which is valid until the next call for any batch. */
  toBody(header: Omit<BatchHeader, "traces">): Uint8Array {
    const first = encodeShared(this.#traces ? { ...header, traces: this.#traces } : header);
    const length = lengthBytes + first.length + this.bytes;
    const body = length <= sharedBodyBytes ? sharedBody(length) : new Uint8Array(length);
    writePart(body, 0, first);
    body.set(this.#buffer.subarray(0, this.bytes), lengthBytes + first.length);
    return body;
  }

  #append(part: Uint8Array): void {
    const end = this.bytes + lengthBytes + part.length;
    if (end > this.#buffer.length) {
      const grown = new Uint8Array(Math.max(end, 4 * this.#buffer.length, firstBufferBytes));
      grown.set(this.#buffer);
      this.#buffer = grown;
    }
    writePart(this.#buffer, this.bytes, part);
    this.bytes = end;
  }
}

/** A link copies a request's body at once, so the usual ones need no memory of their own. */
const sharedBodyBytes = 2 * batchBytes;
let bodyBuffer: ArrayBuffer | undefined;

function sharedBody(length: number): Uint8Array {
  bodyBuffer ??= new ArrayBuffer(sharedBodyBytes);
  return new Uint8Array(bodyBuffer, 0, length);
}

function writePart(into: Uint8Array, offset: number, part: Uint8Array): void {
  const { length } = part;
  into[offset] = length >>> 24;
  into[offset + 1] = length >>> 16;
  into[offset + 2] = length >>> 8;
  into[offset + 3] = length;
  if (length > 0) into.set(part, offset + lengthBytes);
}

function isSameSubject(a: TopicSubject, b: TopicSubject): boolean {
  if (a.length !== b.length) return false;
  for (let at = 0; at < a.length; at++) if (a[at] !== b[at]) return false;
  return true;
}

/** Reads the body of a {@linkcode Batch}. Its methods throw if that is malformed. */
export class BatchReader {
  readonly header: BatchHeader;
  readonly #parts: PartReader;

  constructor(body: Uint8Array) {
    this.#parts = new PartReader(body);
    this.header = readHeader(this.#parts.next());
  }

  /**
   * Calls `visit` with each value, whose bytes are a view of the body. Consecutive values of one
   * subject share its array.
   */
  forEach(visit: (value: TopicValue) => void): void {
    readValues(this.#parts, this.header.traces, visit);
  }
}

function readValues(
  parts: PartReader,
  traces: BatchHeader["traces"],
  visit: (value: TopicValue) => void,
): void {
  const traceparents = traces && new Map(traces);
  let subject: TopicSubject = [];
  for (let position = 0; parts.hasMore; position++) {
    if (!parts.skipEmpty()) subject = readSubject(parts.next());
    const trace = traceparents && parseTraceparent(traceparents.get(position));
    visit({ subject, bytes: parts.next(), trace });
  }
}

function readSubject(part: Uint8Array): TopicSubject {
  const subject = decode(part);
  if (Array.isArray(subject) && subject.every((it) => typeof it === "string")) return subject;
  throw new Error("a subject is not a list of strings");
}

/** Reads parts that each follow their length. */
class PartReader {
  readonly #body: Uint8Array;
  readonly #view: DataView;
  #offset = 0;

  constructor(body: Uint8Array) {
    this.#body = body;
    this.#view = new DataView(body.buffer, body.byteOffset, body.length);
  }

  get hasMore(): boolean {
    return this.#offset < this.#body.length;
  }

  /** Passes over the next part if it is empty, and returns whether it was. */
  skipEmpty(): boolean {
    const isEmpty = this.#view.getUint32(this.#offset) === 0;
    if (isEmpty) this.#offset += lengthBytes;
    return isEmpty;
  }

  /** Returns a view of the body. */
  next(): Uint8Array {
    const start = this.#offset + lengthBytes;
    this.#offset = start + this.#view.getUint32(this.#offset);
    if (this.#offset > this.#body.length) throw new Error("a batch is cut short");
    return this.#body.subarray(start, this.#offset);
  }
}
