/**
 * Disposes of what an application returned, without letting its HTTP servers block the exit.
 *
 * A graceful shutdown waits for every response, and an event stream never ends. Deno cannot close a
 * server's connections once its shutdown has begun, so the wait is given up instead, and the exit
 * closes them. The server may be inside a stack or a closure, ahead of a database that must still be
 * closed. So `Deno.serve` is wrapped, and the limit applies to servers only.
 */
import type { Host } from "../core/mod.ts";
import { resourceOf } from "./module.ts";

/** The grace period for open connections, from the start of the node's shutdown, in ms. */
const drainMs = 5000;
/** The minimum grace period after the node has stopped, in ms. */
const minGraceMs = 1000;

/** The resources of one application. Create it before the module is loaded. */
export class AppResources implements Disposable {
  readonly #host: Host;
  readonly #note: (text: string) => void;
  readonly #resources = new AsyncDisposableStack();
  readonly #deadline: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly #original = Object.getOwnPropertyDescriptor(Deno, "serve")!;
  #closingServers = 0;

  constructor(host: Host, note: (text: string) => void) {
    this.#host = host;
    this.#note = note;
    const value = new Proxy(Deno.serve, {
      apply: (serve, self, args) => this.#withDeadline(Reflect.apply(serve, self, args)),
    });
    Object.defineProperty(Deno, "serve", { value, writable: true });
  }

  /** Takes over the result of the application's function. */
  adopt(result: unknown): void {
    const resource = resourceOf(result);
    const isNodeServer = resource !== undefined && "getConnections" in resource;
    if (!isNodeServer) return void this.#resources.use(resource);
    const server = new AsyncDisposableStack();
    server.use(resource);
    this.#resources.defer(() => this.#untilDeadline(server.disposeAsync()));
  }

  /** Disposes of the resources. @param sinceMs when the node started to stop. */
  async close(sinceMs: number): Promise<void> {
    const host = this.#host;
    using _limit = host.after(Math.max(minGraceMs, sinceMs + drainMs - host.now()), () => {
      this.#note(
        this.#closingServers > 0
          ? "The application's server still has open connections; they are closed on exit."
          : "Still waiting for the module's result to be disposed of. A second signal exits.",
      );
      this.#deadline.resolve();
    });
    await this.#resources.disposeAsync();
  }

  /** Restores `Deno.serve`. */
  [Symbol.dispose](): void {
    Object.defineProperty(Deno, "serve", this.#original);
  }

  /** A server's `Symbol.asyncDispose` calls its `shutdown`. */
  #withDeadline(server: Deno.HttpServer): Deno.HttpServer {
    const shutdown = server.shutdown.bind(server);
    return Object.assign(server, {
      shutdown: () => this.#untilDeadline(shutdown()),
      finished: Promise.race([server.finished, this.#deadline.promise]),
    });
  }

  async #untilDeadline(closed: Promise<void>): Promise<void> {
    this.#closingServers++;
    await Promise.race([closed, this.#deadline.promise]).finally(() => this.#closingServers--);
  }
}
