/**
 * Closes an application's HTTP servers before its node stops, and its other resources afterwards.
 *
 * A server may be inside a stack or a closure, beside a database that draining calls still need. So
 * `Deno.serve` is wrapped to find the servers, and those of `node:http` are noticed as they listen.
 *
 * A graceful shutdown waits for every response, and an event stream never ends. Deno cannot close a
 * server's connections once its shutdown has begun, so the wait is given up instead, and the exit
 * closes them.
 */
import { AsyncLocalStorage } from "node:async_hooks";
import { subscribe, unsubscribe } from "node:diagnostics_channel";
import type { Server } from "node:http";
import type { Host } from "../core/mod.ts";
import { QuietClose } from "../plugins/shared/http/quiet_close.ts";
import { resourceOf } from "./module.ts";
import type { App, RunningNode } from "./runtime.ts";

/** The time for connections that are still open when the node has stopped, in ms. */
const graceMs = 1000;
/** How often a closing `node:http` server drops the connections that have become idle, in ms. */
const idleCheckMs = 100;
/** Announces each call of `listen` on a server of `node:net` or `node:http`. */
const listenChannel = "tracing:net.server.listen:asyncStart";

/** The resources of one application. Create it before the module is loaded. */
export class AppResources implements Disposable {
  readonly #host: Host;
  readonly #note: (text: string) => void;
  readonly #resources = new AsyncDisposableStack();
  readonly #deadline: PromiseWithResolvers<void> = Promise.withResolvers();
  readonly #original = Object.getOwnPropertyDescriptor(Deno, "serve")!;
  /** Tells the application's servers from those of plugins, which a draining node needs. */
  readonly #inApp = new AsyncLocalStorage<true>();
  /** Each closes one of the application's servers, and waits for its requests. */
  readonly #closers = new Set<() => Promise<void>>();
  readonly #nodeServers = new Set<Server>();
  #isLoading = false;
  #closingServers = 0;

  constructor(host: Host, note: (text: string) => void) {
    this.#host = host;
    this.#note = note;
    const value = new Proxy(Deno.serve, { apply: (serve, _, args) => this.#serve(serve, args) });
    Object.defineProperty(Deno, "serve", { value, writable: true });
    subscribe(listenChannel, this.#handleListen);
  }

  /** Loads the module, which may start servers. Call it before the node starts. */
  load<T>(loadModule: () => Promise<T>): Promise<T> {
    this.#isLoading = true;
    return loadModule().finally(() => this.#isLoading = false);
  }

  /** Runs the application's function, and takes over its servers and its result. */
  async start(app: App, node: RunningNode): Promise<void> {
    node.beforeStop(() => this.#closeServers());
    const resource = resourceOf(await this.#inApp.run(true, app, node));
    const isNodeServer = resource !== undefined && "getConnections" in resource;
    if (isNodeServer) this.#addNodeServer(resource as Server);
    this.#resources.use(resource);
  }

  /** Disposes of the application's result. Call it once the node has stopped. */
  async close(): Promise<void> {
    using _limit = this.#host.after(graceMs, () => {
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
    unsubscribe(listenChannel, this.#handleListen);
  }

  get #isAppRunning(): boolean {
    return this.#isLoading || this.#inApp.getStore() === true;
  }

  readonly #handleListen = (message: unknown): void => {
    const { server } = message as { server: Server };
    const isHttp = "closeIdleConnections" in server;
    if (isHttp && this.#isAppRunning) this.#addNodeServer(server);
  };

  #serve(serve: typeof Deno.serve, args: unknown[]): Deno.HttpServer {
    if (!this.#isAppRunning) return this.#withDeadline(Reflect.apply(serve, Deno, args));
    const quietClose = new QuietClose(this.#host);
    const shutdown = new AbortController();
    const followed = args.map((it) =>
      ignoreLateAbort(followRequests(it, quietClose), shutdown.signal)
    );
    const server = this.#withDeadline(Reflect.apply(serve, Deno, followed));
    const close = async (): Promise<void> => {
      shutdown.abort();
      await quietClose.close(() => void server.shutdown().catch(() => {}));
      await server.shutdown();
    };
    this.#closers.add(close);
    server.finished = server.finished.finally(() => this.#closers.delete(close));
    return server;
  }

  /** A server's `Symbol.asyncDispose` calls its `shutdown`. */
  #withDeadline(server: Deno.HttpServer): Deno.HttpServer {
    return Object.assign(server, {
      shutdown: this.#limited(server.shutdown.bind(server)),
      finished: Promise.race([server.finished, this.#deadline.promise]),
    });
  }

  #addNodeServer(server: Server): void {
    this.#nodeServers.add(server);
    server.once("close", () => this.#nodeServers.delete(server));
  }

  async #closeServers(): Promise<void> {
    await Promise.all([
      ...Array.from(this.#closers, (close) => close()),
      ...Array.from(this.#nodeServers, (it) => this.#closeNodeServer(it)),
    ]);
  }

  async #closeNodeServer(server: Server): Promise<void> {
    const closed = this.#untilDeadline(new Promise((resolve) => server.close(() => resolve())));
    // The application's own cleanup closes it again, which would fail or wait for a stream.
    server.close = (callback): Server => {
      void closed.then(() => callback?.());
      return server;
    };
    using _checks = this.#host.every(idleCheckMs, () => server.closeIdleConnections?.());
    await closed;
  }

  /** Returns a function that shuts a server down once, and waits at most until the deadline. */
  #limited(shutdown: () => PromiseLike<void>): () => Promise<void> {
    let closed: Promise<void> | undefined;
    return () => closed ??= this.#untilDeadline(shutdown());
  }

  async #untilDeadline(closed: PromiseLike<void>): Promise<void> {
    this.#closingServers++;
    await Promise.race([closed, this.#deadline.promise]).finally(() => this.#closingServers--);
  }
}

/** Wraps an argument of `Deno.serve` that is the handler, or that holds it. */
function followRequests(argument: unknown, quietClose: QuietClose): unknown {
  if (typeof argument === "function") {
    return (request: Request, info: unknown) => quietClose.answer(() => argument(request, info));
  }
  const options = argument as { handler?: unknown } | undefined;
  if (options?.handler === undefined) return argument;
  return { ...options, handler: followRequests(options.handler, quietClose) };
}

/** Detaches the `signal` option at the shutdown. After that, its abort would crash Deno. */
function ignoreLateAbort(argument: unknown, shutdown: AbortSignal): unknown {
  const options = argument as { signal?: AbortSignal } | undefined;
  if (!options?.signal || options.signal.aborted) return argument;
  const forwarded = new AbortController();
  options.signal.addEventListener("abort", () => forwarded.abort(), { signal: shutdown });
  return { ...options, signal: forwarded.signal };
}
