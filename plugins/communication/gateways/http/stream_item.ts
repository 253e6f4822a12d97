/** An item of a response stream, which is encoded once however many clients it goes to. */
import { jsonEvent } from "../../../shared/http/event_stream.ts";
import { type Encoding, toJsonValue } from "../../../shared/http/json_values.ts";

/** A value, the position at which a subscription starts, or the note that a stream is resumable. */
export class StreamItem {
  /** The name of its server-sent event, and the type of its WebSocket message. */
  readonly name: "item" | "position" | "resumable";
  /** The number after which a session's subscriber resumes once it has this item. */
  readonly sequence: number | undefined;
  readonly #value: unknown;
  /** By encoding, from 1. */
  readonly #texts: [string?, string?] = [undefined, undefined];
  #frames: [Uint8Array?, Uint8Array?] | undefined;

  constructor(name: StreamItem["name"], value: unknown, sequence?: number) {
    this.name = name;
    this.#value = value;
    this.sequence = sequence;
  }

  /** Returns it as JSON text. @throws `internal` if it has no JSON form. */
  text(encoding: Encoding): string {
    return this.#texts[encoding - 1] ??= JSON.stringify(toJsonValue(this.#value, encoding));
  }

  /** Returns it as a server-sent event. @throws as {@linkcode text}. */
  frame(encoding: Encoding): Uint8Array {
    const frames = this.#frames ??= [undefined, undefined];
    const id = this.sequence?.toString();
    return frames[encoding - 1] ??= jsonEvent(this.name, this.text(encoding), id);
  }
}

/** The items of one client's stream. */
export interface StreamItems {
  /** Returns the next item, or undefined at the end. Rejects if the stream fails. */
  next(): Promise<StreamItem | undefined>;
  /** Ends the stream early. */
  close(): void;
}
