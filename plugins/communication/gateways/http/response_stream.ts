/** A response stream on its way to a client, as server-sent events or over a WebSocket. */
import type { Host, NamedCallOptions, Services } from "../../../../core/mod.ts";
import { eventHeaders, eventStream } from "../../../shared/http/event_stream.ts";
import type { Encoding } from "../../../shared/http/json_values.ts";
import type { Problem } from "../../../shared/http/problem.ts";
import type { InFlightCall } from "./in_flight.ts";
import { StreamItem, type StreamItems } from "./stream_item.ts";

/** One client's call of a streaming method. */
export interface StreamRequest {
  readonly service: string;
  readonly method: string;
  readonly input: unknown;
  /** The timeout is in ms. */
  readonly options: NamedCallOptions & { readonly timeout?: number };
  readonly encoding: Encoding;
  /** True if a service's stream starts with the event `resumable`. */
  readonly isResumable?: boolean;
  /** The position that a session's subscriber had reached on an earlier connection. */
  readonly lastEventId?: number | undefined;
}

/** Calls a service's method. Resolves once a server has accepted the call or sent an item. */
export async function openServiceStream(
  services: Services,
  { service, method, input, options, isResumable }: StreamRequest,
): Promise<StreamItems> {
  const { promise: hasAccepted, resolve: accepted } = Promise.withResolvers<void>();
  const stream = services.stream(service, method, input, { ...options, accepted });
  const items = stream[Symbol.asyncIterator]();
  const first = items.next();
  await Promise.race([first, hasAccepted]);
  return itemsOf(items, first, isResumable);
}

/** Returns the items of a stream whose first one has been asked for already. */
export function itemsOf(
  items: AsyncIterator<unknown>,
  first: Promise<IteratorResult<unknown>> | undefined,
  isResumable: boolean | undefined,
): StreamItems {
  let owesNote = isResumable;
  return {
    async next(): Promise<StreamItem | undefined> {
      if (owesNote) {
        owesNote = false;
        return new StreamItem("resumable", true);
      }
      const { done, value } = await (first ?? items.next());
      first = undefined;
      return done ? undefined : new StreamItem("item", value);
    },
    close: () => void items.return?.().catch(() => {}),
  };
}

/** An accepted stream, which holds its call's slot until it is finished. */
export class ResponseStream {
  readonly encoding: Encoding;
  readonly #host: Host;
  readonly #call: InFlightCall;
  readonly #items: StreamItems;
  readonly #problemOf: (error: unknown) => Problem;

  constructor(
    host: Host,
    call: InFlightCall,
    items: StreamItems,
    encoding: Encoding,
    problemOf: (error: unknown) => Problem,
  ) {
    this.encoding = encoding;
    this.#host = host;
    this.#call = call;
    this.#items = items;
    this.#problemOf = problemOf;
  }

  /** Aborts when the call is cancelled, its client loses access, or the gateway stops. */
  get signal(): AbortSignal {
    return this.#call.signal;
  }

  /** Returns the next item, or undefined at the end. Rejects if the stream fails. */
  async next(): Promise<StreamItem | undefined> {
    this.#call.noteRead();
    this.#call.quietSinceMs = this.#host.now();
    const item = await this.#items.next();
    const paused = this.#call.recheck?.paused;
    if (paused !== undefined) {
      await paused;
      this.signal.throwIfAborted();
    }
    this.#call.quietSinceMs = undefined;
    this.#call.awaitRead();
    return item;
  }

  /** Renders the failure of this stream. */
  problem(error: unknown): Problem {
    return this.#problemOf(this.#call.reasonOf(error));
  }

  /** Frees the call's slot. */
  finish(): void {
    this.#call.finish();
    // The stream must also stop after a failure in the gateway, such as a value with no JSON form.
    this.#items.close();
  }

  /** Ends a stream that nobody will read. */
  cancel(): void {
    this.#call.end("cancelled", "the client disconnected");
    this.finish();
  }

  /** Returns the HTTP response that sends the stream, and finishes it. */
  asServerSentEvents(): Response {
    const body = eventStream(this.#host, {
      next: async () => {
        const item = await this.next();
        return { done: item === undefined, frame: item?.frame(this.encoding) };
      },
      problem: (error) => this.problem(error),
      finished: (clientGone) => clientGone ? this.cancel() : this.finish(),
    });
    return new Response(body, { headers: eventHeaders });
  }
}
