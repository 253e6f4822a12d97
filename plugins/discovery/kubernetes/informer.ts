/**
 * Keeps a copy of a Kubernetes collection current: list, then watch from the list's
 * `resourceVersion` (kubernetes.io, "Efficient detection of changes").
 *
 * The server ends each watch after a timeout, and the next one resumes from the last event or
 * bookmark. When that version has expired (410), the collection is listed again. A watch that
 * outlives its timeout is on a dead connection, and is replaced.
 */
import { shorten } from "@mycnet/protocols/text";
import { backOff, codeOf, type Host, MycnetError, withTimeout } from "../../../core/mod.ts";
import {
  type KubeClient,
  maxObjects,
  requestTimeoutMs,
  withQuery,
} from "../../shared/kubernetes/client.ts";
import { retryAfterMsOf, StatusError, statusOf } from "../../shared/kubernetes/status.ts";
import type { KubeObject } from "../../shared/kubernetes/types.ts";

/** A watch lasts between this and 1.5 times this, in seconds, so that clients renew apart. */
const watchSeconds = 30;
/** A watch that ends sooner, in ms, is followed by a pause. */
const shortWatchMs = 1000;
const pauses = { initial: 200, cap: 30_000, least: 0.5 } as const;

/** What an informer needs of a client. */
export type InformerClient = Pick<KubeClient, "origin" | "list" | "lines" | "reconnect">;

/** Receives the whole collection, whenever the server has changed or confirmed it. */
type Listener<T> = (objects: readonly T[]) => void;

/** Follows one collection of one namespace. */
export class Informer<T extends KubeObject> {
  readonly #host: Host;
  readonly #client: InformerClient;
  readonly #path: string;
  readonly #objects = new Map<string, T>();
  /** Where the next watch starts. Undefined: a list is needed. */
  #version: string | undefined;
  /** The end of a `Retry-After`, in monotonic ms. */
  #notBeforeMs = -Infinity;

  /** @param path of the collection, with selectors if any. */
  constructor(host: Host, client: InformerClient, path: string) {
    this.#host = host;
    this.#client = client;
    this.#path = path;
  }

  /**
   * Lists and watches until the signal aborts or a request fails. The caller reports the failure,
   * backs off and calls it again. It then waits out any `Retry-After`.
   */
  async run(listener: Listener<T>, signal: AbortSignal): Promise<never> {
    const host = this.#host;
    if (this.#notBeforeMs > host.now()) await host.sleep(this.#notBeforeMs - host.now(), signal);
    this.#version = undefined;
    try {
      for (let shortWatches = 0;;) {
        if (this.#version === undefined) await this.#list(listener, signal);
        const startMs = host.now();
        await this.#watch(listener, signal);
        if (host.now() - startMs >= shortWatchMs) shortWatches = 0;
        else await backOff(host, pauses, shortWatches++, signal);
        signal.throwIfAborted();
      }
    } catch (error) {
      this.#notBeforeMs = host.now() + retryAfterMsOf(error) * (1 + host.random() / 2);
      throw error;
    }
  }

  async #list(listener: Listener<T>, signal: AbortSignal): Promise<void> {
    const { items, resourceVersion } = await this.#client.list<T>(this.#path, signal);
    this.#objects.clear();
    for (const item of items) this.#objects.set(String(item?.metadata?.name), item);
    this.#version = resourceVersion;
    listener([...this.#objects.values()]);
  }

  /** Runs one watch to its end. */
  async #watch(listener: Listener<T>, signal: AbortSignal): Promise<void> {
    const seconds = Math.round(watchSeconds * (1 + this.#host.random() / 2));
    const path = withQuery(this.#path, {
      watch: "true",
      allowWatchBookmarks: "true",
      resourceVersion: this.#version!,
      timeoutSeconds: `${seconds}`,
    });
    const ms = seconds * 1000 + requestTimeoutMs;
    let limit: AbortSignal | undefined;
    try {
      await withTimeout(
        { host: this.#host, ms, what: this.#client.origin, signal },
        async (signal) => {
          for await (const event of this.#client.lines(path, limit = signal)) {
            this.#apply(event);
            listener([...this.#objects.values()]);
          }
        },
      );
      listener([...this.#objects.values()]);
    } catch (error) {
      if (statusOf(error) === 410) return void (this.#version = undefined);
      if (codeOf(error) === "timeout") await this.#client.reconnect();
      // Only this connection is known to be dead. The next watch shows whether the server is.
      if (signal.aborted || !limit?.aborted) throw error;
    }
  }

  #apply(event: unknown): void {
    const { origin } = this.#client;
    const { type, object, kind } = Object(event);
    const status = type === "ERROR" ? Object(object) : kind === "Status" ? event : undefined;
    if (status !== undefined) throw new StatusError(origin, Number(status.code) || 500, status);
    const { name, resourceVersion } = Object(object?.metadata);
    if (typeof resourceVersion !== "string") {
      const said = typeof event === "string" ? shorten(event, 200) : "an unexpected event";
      throw new MycnetError("unavailable", `${origin} answered a watch with: ${said}`);
    }
    if (type === "ADDED" || type === "MODIFIED") this.#objects.set(name, object);
    else if (type === "DELETED") this.#objects.delete(name);
    this.#version = resourceVersion;
    if (this.#objects.size > maxObjects) {
      throw new MycnetError("too_large", `${this.#path} has more than ${maxObjects} objects`);
    }
  }
}
