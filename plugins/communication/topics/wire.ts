/** The requests between publishers and subscribers. protocols/link/README.md specifies them. */
import { shorten } from "@mycnet/protocols/text";
import { decode, encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import { z } from "zod";
import { type PeerLink, withoutCodegen } from "../../../core/mod.ts";
import { maxTopics } from "../../shared/calls/topic_record.ts";

export const frameType: number = messageTypes["topic.feed"];
export const noBytes: Uint8Array = new Uint8Array(0);
/** The most subscriptions of one node. */
export const maxSubscriptions = 50_000;
/** The most values in a batch. */
export const maxBatchValues = 1024;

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
  /** Identifies the part of the subscriber's table that the sender has. Empty at first. */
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
  /** The position and `traceparent` of each value that was published within a trace. */
  readonly traces?: readonly (readonly [position: number, traceparent: string])[] | undefined;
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
export const readHeader: (body: Uint8Array) => BatchHeader = reader(z.object({
  feed: id,
  sequence: z.int(),
  lost: z.array(z.string()).max(maxTopics),
  traces: z.array(z.tuple([z.int(), id])).max(maxBatchValues).optional(),
}));

/** Returns the response to `values` or `refresh`, which is empty unless the policy has refused. */
export function writeRefusal(reason: string | undefined): Uint8Array {
  return reason === undefined ? noBytes : encode(reason);
}

/** Reads such a response. @throws if it is malformed. */
export function readRefusal(body: Uint8Array): string | undefined {
  return body.length === 0 ? undefined : shorten(String(decode(body)), 1000);
}

/** Hashes a topic's name with 32-bit FNV-1a. A collision only costs a needless link. */
export function topicHash(name: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < name.length; at++) hash = Math.imul(hash ^ name.charCodeAt(at), 0x01000193);
  return hash >>> 0;
}

/** Sends a request, and resolves with a copy of the response. A link answers or breaks. */
export function sendRequest(link: PeerLink, route: Route, body: Uint8Array): Promise<Uint8Array> {
  // Calls and messages on the same link go before values.
  const priority = route === "values" ? "low" : "normal";
  return new Promise((resolve, reject) => {
    link.open(frameType, { route, priority }, body, false, {
      item() {},
      end() {},
      writable() {},
      response: (_fields, answer) => resolve(new Uint8Array(answer)),
      failure: () => reject(new Error(`"${link.peer.id}" failed the request "${route}"`)),
      closed: ({ message }) => reject(new Error(message)),
    });
  });
}
