/** A transport connection that can pass from one user to the next. */
import { joinBytes } from "@mycnet/protocols/bytes";
import type { Connection, ConnectionHandlers } from "../../../../core/mod.ts";

/** The current user of a carrier. */
export interface ConnectionConsumer extends ConnectionHandlers {
  /** Called when everything has been written. */
  drained?(): void;
}

const noConsumer: ConnectionConsumer = { data: () => {}, closed: () => {} };

/** Opens a connection once, and directs its events to whichever user it has now. */
export class SwitchableConnection {
  readonly connection: Connection;
  user: ConnectionConsumer = noConsumer;
  /** True while a write is outstanding. */
  busy = false;
  /** The number of bytes that wait behind the outstanding write. */
  queuedBytes = 0;
  #queue: Uint8Array[] = [];
  readonly #written = (): void => {
    this.busy = false;
    if (this.queuedBytes === 0) return this.user.drained?.();
    this.queuedBytes = 0;
    this.write(joinBytes(this.#queue.splice(0)));
  };

  constructor(connection: Connection) {
    this.connection = connection;
  }

  /** Starts reading. Call it once. */
  open(user: ConnectionConsumer): void {
    this.user = user;
    this.connection.open({
      data: (bytes) => this.user.data(bytes),
      closed: (error) => this.user.closed(error),
    });
  }

  /** Writes bytes, or queues them. They must stay unchanged until `drained`. */
  write(bytes: Uint8Array): void {
    if (this.busy) {
      this.#queue.push(bytes);
      this.queuedBytes += bytes.length;
      return;
    }
    this.busy = true;
    this.connection.write(bytes, this.#written);
  }

  /** Destroys the connection. Its user gets no further events. */
  discard(): void {
    this.user = noConsumer;
    this.connection.destroy();
  }
}
