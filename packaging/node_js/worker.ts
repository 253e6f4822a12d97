/** The web's `Worker`, as far as the threads of SQLite use it. */
import { Worker as Thread } from "node:worker_threads";

/** Gives a thread the globals of a web worker. */
const prelude = `
import { parentPort } from "node:worker_threads";
globalThis.self = globalThis;
self.postMessage = (message, transfer) => parentPort.postMessage(message, transfer);
parentPort.on("message", (data) => self.onmessage({ data }));
`;

export class Worker extends Thread {
  onmessage: ((event: { data: unknown }) => void) | undefined;
  onerror: ((event: { message: string; preventDefault(): void }) => void) | undefined;

  /** @param url a data URL with the program. */
  constructor(url: string) {
    const withPrelude = url.replace(",", `,${encodeURIComponent(prelude)}`);
    // The program's own flags would load its instrumentation into each thread.
    super(new URL(withPrelude), { execArgv: [], env: {} });
    this.on("message", (data) => this.onmessage?.({ data }));
    this.on("error", ({ message }: Error) => this.onerror?.({ message, preventDefault() {} }));
  }
}
