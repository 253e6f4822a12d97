/**
 * The wire form of presence. A node packs its entries into pages, which are the bound values
 * `mycnet.presence/<node>/<number>`. An ended entry frees its place for the next, so it needs no
 * tombstone, and a change costs one page however many entries there are.
 */
import { decode, encode } from "@mycnet/protocols/codec";

/** The most entries in a page. */
export const pageRows = 16;
/** The largest key and value of an entry together, in bytes. */
export const maxRowBytes = 2048;
/** A node with entries publishes some page at least this often, in ms. */
export const heartbeatMs = 5000;

/** An entry in a page. */
export interface Row {
  /** Unique among the entries of its node. */
  readonly serial: number;
  readonly topic: string;
  readonly key: string;
  readonly value: Uint8Array;
}

/** Returns the id of a node's entry. */
export function entryId(node: string, serial: number): string {
  return `${node}/${serial.toString(36)}`;
}

/** Returns the body of a page. */
export function encodePage(rows: readonly Row[]): Uint8Array {
  return encode(rows.map((it) => [it.serial, it.topic, it.key, it.value]));
}

/** Returns the well-formed entries of a page. */
export function decodePage(body: Uint8Array): Row[] {
  try {
    return (decode(body) as unknown[][]).slice(0, pageRows).flatMap(([serial, topic, key, value]) =>
      typeof serial === "number" && typeof topic === "string" && typeof key === "string" &&
        value instanceof Uint8Array
        ? [{ serial, topic, key, value }]
        : []
    );
  } catch {
    return [];
  }
}
