/**
 * A client of QEMU's monitor protocol (QMP): JSON lines, with responses in command order and events
 * in between.
 */
import type { Pipe } from "./pipe.ts";

/** An asynchronous QMP event. */
export interface MonitorEvent {
  readonly event: string;
  readonly timestamp: { readonly seconds: number; readonly microseconds: number };
  readonly data?: { readonly reason?: string; readonly status?: string };
}

/** A QMP client. Commands may be pipelined. */
export class Monitor {
  readonly #pipe: Pipe;
  readonly #waiting: PromiseWithResolvers<unknown>[] = [];

  constructor(pipe: Pipe) {
    this.#pipe = pipe;
  }

  /** Reads until the socket ends, and throws then. */
  async listen(heard: (event: MonitorEvent) => void): Promise<never> {
    while (true) {
      const message = JSON.parse(await this.#pipe.line());
      if ("event" in message) heard(message);
      else if ("return" in message) this.#waiting.shift()?.resolve(message.return);
      else if ("error" in message) this.#waiting.shift()?.reject(new Error(message.error.desc));
    }
  }

  /** Executes a command. The promise stays pending if QEMU exits before it responds. */
  ask(execute: string, args?: object): Promise<unknown> {
    const answer = Promise.withResolvers<unknown>();
    this.#waiting.push(answer);
    const line = JSON.stringify({ execute, arguments: args });
    this.#pipe.write(new TextEncoder().encode(line)).catch(answer.reject);
    return answer.promise;
  }
}
