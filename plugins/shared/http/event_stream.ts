/**
 * Server-sent events (WHATWG HTML, 9.2): `item` for each item, then `end`, or `error` with a problem
 * document. Items are pulled as the client reads, so a slow client slows the stream. A periodic
 * comment keeps proxies from closing an idle stream.
 */
import type { Host, Timer } from "../../../core/mod.ts";
import type { EventResponse } from "./route_types.ts";

/** How often a comment is sent while no item comes, in ms. */
const heartbeatMs = 15_000;

/**
 * The headers of an event stream. Without the last one, proxies such as nginx buffer the events.
 */
export const eventHeaders: Readonly<Record<string, string>> = {
  "content-type": "text/event-stream",
  "cache-control": "no-store",
  "x-accel-buffering": "no",
};

const encoder = new TextEncoder();
const heartbeat = encoder.encode(":\n\n");

/** One event. JSON holds no line break, so one data line is enough. */
export function event(name: string, value: unknown, id?: string): Uint8Array<ArrayBuffer> {
  return jsonEvent(name, JSON.stringify(value), id);
}

/** Like {@linkcode event}, for a value that is JSON text already. */
export function jsonEvent(name: string, json: string, id?: string): Uint8Array<ArrayBuffer> {
  const place = id === undefined ? "" : `id: ${id}\n`;
  return encoder.encode(`${place}event: ${name}\ndata: ${json}\n\n`);
}

/** The source of an event stream's items. */
export interface EventSource<Item = unknown> {
  /**
   * Returns the next item, as a JSON value or an encoded {@linkcode event}. Rejects if the stream
   * fails.
   */
  next(): Promise<
    { readonly done: boolean; readonly value?: Item | void; readonly frame?: Uint8Array }
  >;
  /** Renders a failure. */
  problem(error: unknown): unknown;
  /** Called once: the stream has ended, or the client is gone. */
  finished(clientGone: boolean): void;
}

/** The body of an event stream. */
export function eventStream(host: Host, source: EventSource): ReadableStream<Uint8Array> {
  let timer: Timer | undefined;
  let over = false;
  const finish = (clientGone: boolean) => {
    if (over) return;
    over = true;
    timer?.[Symbol.dispose]();
    source.finished(clientGone);
  };
  return new ReadableStream<Uint8Array>({
    start(controller) {
      timer = host.every(heartbeatMs, () => {
        if ((controller.desiredSize ?? 0) > 0) controller.enqueue(heartbeat);
      });
    },
    async pull(controller) {
      let last: Uint8Array;
      try {
        const { done, value, frame } = await source.next();
        if (over) return;
        if (!done) return controller.enqueue(frame ?? event("item", value));
        last = event("end", {});
      } catch (error) {
        if (over) return;
        last = event("error", source.problem(error));
      }
      finish(false);
      controller.enqueue(last);
      controller.close();
    },
    cancel() {
      finish(true);
    },
  });
}

/** Creates a response that streams the items of `source`. */
export function eventResponse<Item>(host: Host, source: EventSource<Item>): EventResponse<Item> {
  return new Response(eventStream(host, source), { headers: eventHeaders }) as EventResponse<Item>;
}
