/** A path channel: the standby connection of a path, which carries probes and acknowledgements. */
import { type ChannelMessage, ChannelReader, encodeChannelMessage } from "@mycnet/protocols/resume";
import { textOf } from "../../../../core/mod.ts";
import type { SwitchableConnection } from "./switchable_connection.ts";

/** A peer that leaves this much unread loses the channel. */
const maxQueuedBytes = 512 * 1024;

/** Makes a text fit the `reason` of a channel message: one line of at most 512 characters. */
export function reasonLine(text: string): string {
  return text.replace(/\p{Cc}/gu, " ").slice(0, 512);
}

/** Callbacks of a channel. */
export interface ChannelEvents {
  /** Handles a message. If it throws, the channel closes with the error as its reason. */
  message(message: ChannelMessage): void;
  /** Called once, unless the channel is released. `invalid`: the peer broke the protocol. */
  closed(reason: string, invalid: boolean): void;
}

/** Sends and receives channel messages over a carrier. */
export class Channel {
  readonly carrier: SwitchableConnection;
  events: ChannelEvents;
  readonly #reader = new ChannelReader();
  #over = false;

  /** Takes over an open carrier. */
  constructor(carrier: SwitchableConnection, events: ChannelEvents) {
    this.carrier = carrier;
    this.events = events;
    carrier.user = {
      data: (bytes) => this.receive(bytes),
      closed: (error) => this.close(error?.message ?? "the peer closed the connection"),
    };
  }

  /** True until the channel is closed or released. */
  get open(): boolean {
    return !this.#over;
  }

  send(message: ChannelMessage, padding = 0): void {
    if (this.#over) return;
    if (this.carrier.queuedBytes > maxQueuedBytes) return this.close("the peer is not reading");
    this.carrier.write(encodeChannelMessage(message, padding));
  }

  /** Sends a refusal, ignores further messages, and closes. */
  refuse(reason: string): void {
    const { carrier } = this;
    this.events = { ...this.events, message: () => {} };
    carrier.user = { ...carrier.user, drained: () => carrier.connection.close() };
    this.send({ type: "refuse", reason: reasonLine(reason) });
  }

  /** Handles bytes from the carrier. */
  receive(bytes: Uint8Array): void {
    this.#reader.push(bytes);
    try {
      while (!this.#over) {
        const message = this.#reader.next();
        if (message === undefined) return;
        this.events.message(message);
      }
    } catch (error) {
      this.close(textOf(error), true);
    }
  }

  /** Gives up the carrier without closing it. Returns the bytes after the last message. */
  release(): Uint8Array {
    this.#over = true;
    return this.#reader.rest();
  }

  close(reason: string, invalid = false): void {
    if (this.#over) return;
    this.#over = true;
    this.carrier.discard();
    this.events.closed(reason, invalid);
  }
}
