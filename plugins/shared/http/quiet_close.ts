/**
 * Closes an HTTP port without failing a request.
 *
 * Closing a port resets the connections whose request has not been read yet, and a proxy does not
 * retry those. So the port closes in a pause between requests. To bring one about, responses are held
 * back for a moment, since a busy client sends its next request when it gets its last response.
 */
import type { Host } from "../../../core/mod.ts";

/** A server that has had a request within this time counts as busy, in ms. */
const busyMs = 1000;
/** The shortest pause between requests in which a busy server closes its port, in ms. */
const pauseMs = 100;
/** How long it waits for that pause, in ms. */
const maxHoldMs = 1000;
/** Turns of the event loop in which a waiting request would be accepted and read. */
const quietTurns = 3;
/** The status of an accepted WebSocket, whose headers cannot be changed. */
const switchingProtocols = 101;

/** Follows one server's requests, to find a pause in which its port can close. */
export class QuietClose {
  readonly #host: Host;
  #lastActiveMs = -Infinity;
  /** Set while responses are held back. */
  #hold: Promise<void> | undefined;
  #isClosing = false;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Answers one of the server's requests with the result of `respond`. */
  async answer(respond: () => Response | Promise<Response>): Promise<Response> {
    this.#lastActiveMs = this.#host.now();
    const response = await respond();
    if (!this.#isClosing || response.status === switchingProtocols) return response;
    // The headers of an application's redirect cannot be changed.
    const last = new Response(response.body, response);
    last.headers.set("connection", "close");
    await this.#hold;
    return last;
  }

  /** Calls `closePort` in the next pause between requests. */
  async close(closePort: () => void): Promise<void> {
    const host = this.#host;
    this.#isClosing = true;
    const sinceMs = host.now();
    const { promise, resolve } = Promise.withResolvers<void>();
    if (sinceMs - this.#lastActiveMs < busyMs) {
      this.#hold = promise;
      // Random steps, or the port would close just when a client with a 100 ms timer returns.
      do await host.sleep(pauseMs * (0.25 + host.random() / 2)); while (
        host.now() - Math.max(sinceMs, this.#lastActiveMs) < pauseMs &&
        host.now() - sinceMs < maxHoldMs
      );
      await this.#caughtUp();
    }
    closePort();
    // Deno releases the port a moment later.
    if (this.#hold !== undefined) await host.sleep(pauseMs / 4);
    this.#hold = undefined;
    resolve();
  }

  /** Waits until the event loop has run briskly without a request, so that none waits to be read. */
  async #caughtUp(): Promise<void> {
    const host = this.#host;
    const untilMs = host.now() + maxHoldMs;
    for (let quiet = 0; quiet < quietTurns && host.now() < untilMs;) {
      const sinceMs = host.now();
      await host.sleep(1);
      quiet = this.#lastActiveMs < sinceMs && host.now() - sinceMs < 4 ? quiet + 1 : 0;
    }
  }
}
