/** Stands in for mutual TLS inside another connection, such as a relay's tunnel. */
import { joinBytes } from "@mycnet/protocols/bytes";
import type { Principal } from "@mycnet/protocols/identity";
import {
  type Connection,
  type ConnectionHandlers,
  MycnetError,
  orAborted,
  withMembers,
} from "../core/mod.ts";
import { neverExpires } from "./stream.ts";

const newline = 10;

/** Implements `Transport.secure`: each end sends its principal as one line of JSON. */
export async function secureNested(
  carrier: Connection,
  own: Principal,
  signal: AbortSignal,
): Promise<Connection> {
  const reader = new GreetingReader(carrier);
  const written = Promise.withResolvers<void>();
  carrier.write(new TextEncoder().encode(`${JSON.stringify(own)}\n`), written.resolve);
  const greeted = Promise.all([reader.greeting.promise, written.promise]);
  const lost = reader.closed.promise.then((error) => {
    throw error ?? new MycnetError("unreachable", "the connection closed during the handshake");
  });
  try {
    const [line] = await orAborted(Promise.race([greeted, lost]), signal);
    return withMembers<Connection>(carrier, {}, {
      authentication: { kind: "verified", principal: JSON.parse(line), expiresAt: neverExpires },
      encryption: "standard",
      open: (handlers) => reader.passTo(handlers),
    });
  } catch (error) {
    carrier.destroy();
    throw error;
  }
}

/** Reads the first line of a connection, and holds the rest back for its owner. */
class GreetingReader {
  readonly greeting = Promise.withResolvers<string>();
  readonly closed = Promise.withResolvers<Error | undefined>();
  readonly #carrier: Connection;
  #held: Uint8Array = new Uint8Array();
  #handlers: ConnectionHandlers | undefined;

  constructor(carrier: Connection) {
    this.#carrier = carrier;
    carrier.open({ data: (bytes) => this.#read(bytes), closed: this.closed.resolve });
  }

  passTo(handlers: ConnectionHandlers): void {
    queueMicrotask(() => {
      this.#handlers = handlers;
      this.#carrier.resume();
      const rest = this.#held.subarray(this.#held.indexOf(newline) + 1);
      if (rest.length > 0) handlers.data(rest);
      void this.closed.promise.then((error) => handlers.closed(error));
    });
  }

  #read(bytes: Uint8Array): void {
    if (this.#handlers !== undefined) return this.#handlers.data(bytes);
    this.#held = joinBytes([this.#held, bytes.slice()]);
    const end = this.#held.indexOf(newline);
    if (end < 0) return;
    this.#carrier.pause();
    this.greeting.resolve(String.fromCharCode(...this.#held.subarray(0, end)));
  }
}
