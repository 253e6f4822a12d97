/** Reads the server-sent events of a response. */
import { MycnetError } from "../core/mod.ts";

/** A server-sent event. */
export interface ServerEvent {
  /** `message` for an unnamed event. */
  readonly name: string;
  readonly data: string;
}

/** The maximum length of an event, in bytes. The admin endpoint sends none longer. */
export const maxEventLength: number = 32 * 1024 * 1024;

/**
 * Yields the events of a response body. A truncated last event is dropped.
 * @throws `too_large` for an event longer than {@linkcode maxEventLength}.
 */
export async function* readEvents(body: AsyncIterable<Uint8Array>): AsyncGenerator<ServerEvent> {
  const { createParser } = await import("eventsource-parser"); // Most commands read no stream.
  const events: ServerEvent[] = [];
  const parser = createParser({
    onEvent: ({ event = "message", data }) => events.push({ name: event, data }),
  });
  const decoder = new TextDecoder();
  let bytesSinceEvent = 0;
  for await (const chunk of body) {
    parser.feed(decoder.decode(chunk, { stream: true }));
    bytesSinceEvent = events.length > 0 ? 0 : bytesSinceEvent + chunk.length;
    if (bytesSinceEvent > maxEventLength) {
      throw new MycnetError("too_large", "an event in the stream is too large");
    }
    yield* events.splice(0);
  }
}
