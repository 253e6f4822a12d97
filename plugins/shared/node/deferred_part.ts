/**
 * The parts of a plugin that a client rarely needs: hosting, and serving operators.
 *
 * A client loads and starts a part on first use. Other nodes do so during the plugin's setup:
 * `node.host` must throw at once for a mistake, and an install may replace their files long before
 * the rolling restart whose code they would then lack.
 */
import type { NodeType } from "@mycnet/protocols/identity";
import {
  errorFields,
  inCleanContext,
  MycnetError,
  type Needs,
  type ReadinessProbe,
  type Scope,
  type Slot,
  slot,
  withoutCallContext,
} from "../../../core/mod.ts";
import type { LazyModule } from "./lazy_module.ts";

type PartScope = Pick<
  Scope<unknown, Needs>,
  "id" | "host" | "signal" | "own" | "contribute" | "lasting"
>;
type Registration = AsyncDisposable & ReadinessProbe;

/** Deno reads all sources at the start, but the files of an npm package only when they are imported. */
const isBundled = !import.meta.url.endsWith(".ts");
/** A bundled client that runs this long reads its parts before an install can replace them, in ms. */
const preloadMs = 60_000;

/** Functions that start a client's parts. Whatever reads all routes calls them first. */
export const deferredParts: Slot<() => Promise<unknown>> = slot("mycnet.deferred-parts");

/** Starts the parts that have not started yet. A part logs its own failure. */
export async function startAll(parts: Iterable<() => Promise<unknown>>): Promise<void> {
  await Promise.allSettled(Array.from(parts, (start) => start()));
}

/** A part of a plugin that may not have started. */
export class DeferredPart<T> {
  /** Undefined until it has started. */
  current: T | undefined;
  readonly #scope: PartScope;
  readonly #start: () => Promise<T>;
  #starting: Promise<T> | undefined;

  constructor(scope: PartScope, start: () => Promise<T>) {
    this.#scope = scope;
    this.#start = start;
  }

  /** Starts the part, unless that is done. @throws `closed` if its plugin stops first. */
  get(): Promise<T> {
    // The part's timers must not inherit the context of the request that happened to be first.
    this.#starting ??= inCleanContext(() => withoutCallContext(this.#start))
      .then((part) => this.current = part);
    return this.#starting;
  }

  /** Passes an event to the part, which starts if it has not. A failure is logged. */
  notify(call: (part: T) => void): void {
    if (this.current !== undefined) return call(this.current);
    const { host, signal } = this.#scope;
    this.get().then(call).catch((error) => {
      if (!signal.aborted) {
        host.log.debug("A part of a plugin missed an event.", errorFields(error));
      }
    });
  }

  /**
   * Registers something with the part, for a synchronous method. If the part has yet to start, an
   * error of `attach` is logged, and thrown by `notReady`.
   */
  register(attach: (part: T) => Registration): Registration {
    if (this.current !== undefined) return attach(this.current);
    const { host, signal } = this.#scope;
    let attached: Registration | undefined;
    let failure: unknown;
    let isDisposed = false;
    const attaching = this.get().then((part) => {
      if (!isDisposed) attached = attach(part);
    }).catch((error) => {
      failure = error;
      if (!signal.aborted) host.log.error("Failed to register a handler.", errorFields(error));
    });
    return {
      notReady() {
        if (failure !== undefined) throw failure;
        return attached === undefined ? "its code is being loaded" : attached.notReady?.();
      },
      async [Symbol.asyncDispose]() {
        isDisposed = true;
        if (attached === undefined) await attaching;
        else await attached[Symbol.asyncDispose]();
      },
    };
  }
}

/**
 * Returns a part of a plugin, which has started unless this node is a client.
 * @param start is synchronous, so the plugin cannot stop while the part adds to its scope.
 * @param first a part of another plugin that has to start before this one.
 */
export async function deferOnClient<M, T>(
  scope: PartScope,
  node: { readonly type: NodeType },
  load: LazyModule<M>,
  start: (module: M) => T,
  first?: DeferredPart<unknown>,
): Promise<DeferredPart<T>> {
  // Other plugins may rely on a part that has started, so a reload starts it again at once.
  const started = scope.lasting("started parts", () => new Set<LazyModule<unknown>>());
  const part = new DeferredPart(scope, async () => {
    const module = await load().catch((error) => {
      scope.host.log.error("Failed to load a part of a plugin.", errorFields(error));
      throw new MycnetError("plugin_setup_failed", `"${scope.id}" could not load its code`, {
        cause: error,
        remedy: "If the package was updated while this node ran, restart the node.",
      });
    });
    if (first !== undefined) await first.get();
    if (scope.signal.aborted) throw new MycnetError("closed", "this node is stopping or reloading");
    started.add(load);
    return start(module);
  });
  if (node.type !== "hyphae" || started.has(load)) {
    await part.get();
    return part;
  }
  scope.contribute(deferredParts, () => part.get());
  // The first use reports a failure.
  if (isBundled) scope.own(scope.host.after(preloadMs, () => void load().catch(() => {})));
  return part;
}
