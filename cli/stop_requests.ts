/** The requests to stop a command that runs nodes. */
import type { CliIo } from "./io.ts";

/** A queue of stop requests, from signals and the end of standard input. */
export class StopRequests implements Disposable {
  readonly #waiting: ((reason: string) => void)[] = [];
  readonly #received: string[] = [];
  readonly #undo = new DisposableStack();

  /** Without `io`, the queue gets only what is passed to {@linkcode request}. */
  constructor(io?: CliIo, withStdin = false) {
    if (io === undefined) return;
    const inTerminal = io.stdout.isTerminal || io.stderr.isTerminal;
    this.#undo.use(io.onSignal((signal) => {
      if (signal !== "SIGHUP" || inTerminal) this.request(signal);
    }));
    if (withStdin) this.#watch(io.stdin);
  }

  /** Resolves with the next request's reason. */
  next(): Promise<string> {
    const came = this.#received.shift();
    if (came !== undefined) return Promise.resolve(came);
    const { promise, resolve } = Promise.withResolvers<string>();
    this.#waiting.push(resolve);
    return promise;
  }

  [Symbol.dispose](): void {
    this.#undo.dispose();
  }

  /** Adds a request. */
  request(reason: string): void {
    const resolve = this.#waiting.shift();
    if (resolve !== undefined) resolve(reason);
    else if (this.#received.length < 2) this.#received.push(reason); // Only two requests have a meaning.
  }

  #watch(stdin: ReadableStream<Uint8Array>): void {
    const reader = stdin.getReader();
    this.#undo.defer(() => reader.cancel().catch(() => {}));
    const read = async () => {
      while (!(await reader.read()).done);
    };
    const ended = () => this.request("the end of standard input");
    read().then(ended, ended);
  }
}
