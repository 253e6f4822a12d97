/**
 * The floors: what is added to the bare echo and the bare copy so that they keep the promises of
 * our signatures, and nothing more. No routes, deadlines, limits, credit or streams.
 */
import { crc32 } from "node:zlib";
import { parseValue } from "../../core/kit/parsing.ts";
import { stagedOf } from "../../core/kit/slab.ts";
import type { Start } from "../lib/load.ts";
import { order } from "../lib/order.ts";
import type { BareSocket } from "./sockets.ts";

/** A call that is answered through a promise. */
export function promised(start: Start): Start {
  return (done) => void new Promise<void>(start).then(done);
}

/** An order, parsed as input and as output in the way of a node. */
export function parsedTwice(value: unknown): unknown {
  return parsed(parsed(value));
}

function parsed(value: unknown): unknown {
  return (parseValue(order, value) as { value: unknown }).value;
}

/** A socket whose bytes may be kept. */
export function keeping(socket: BareSocket): BareSocket {
  return {
    open: (data) => socket.open((bytes) => data(stagedOf(bytes))),
    write: (bytes, written) => socket.write(bytes, written),
    close: () => socket.close(),
  };
}

/** A socket whose bytes are checksummed and copied once: behind a header, or to their reader. */
export function checksumming(socket: BareSocket): BareSocket {
  const buffer = new Uint8Array(64 * 1024);
  let sum = 0;
  const pass = (bytes: Uint8Array) => {
    sum = crc32(bytes, sum);
    buffer.set(bytes.subarray(0, buffer.length));
    return bytes;
  };
  return {
    open: (data) => socket.open((bytes) => data(pass(bytes))),
    write: (bytes, written) => socket.write(pass(bytes), written),
    close: () => socket.close(),
  };
}
