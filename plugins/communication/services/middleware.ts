/**
 * The middleware chain that calls pass through, on the client and on the server.
 *
 * On the client it wraps the whole call, including all attempts, and may change the metadata before
 * anything is sent. On the server it runs before the input is parsed, so an unauthorized caller
 * learns nothing about the schema.
 *
 * The first middleware registered is the outermost. `next()` may be called at most once, and
 * resolves with the response or, for a stream, with an iterable that may be wrapped. An error
 * thrown by a middleware fails the call as if the handler had thrown it.
 *
 * Stream items are produced long after `next()` has returned. Each step of a generator still sees
 * the AsyncLocalStorage set by the middleware around it. When the reader stops, every iterator
 * between it and the source is closed at once.
 */
import {
  CancellableIterator,
  changesMethod,
  type Middleware,
  type MiddlewareCall,
  type Owner,
  setOwner,
  sourceFromHere,
} from "../../../core/mod.ts";
import {
  isInRestart,
  pluginRestarting,
  type ReloadGate,
  type ReloadGates,
} from "../../shared/node/reload_gate.ts";
import { isRuntimeService } from "./runtime_services.ts";

/** The registered middleware, in order. */
export class MiddlewareChain {
  readonly gates: ReloadGates;
  /** Depends on the plugins that own a middleware. */
  readonly gate: ReloadGate;
  #all: readonly Middleware[] = [];

  constructor(gates: ReloadGates) {
    this.gates = gates;
    this.gate = gates.create();
  }

  get isEmpty(): boolean {
    return this.#all.length === 0;
  }

  /**
   * Returns true if middleware applies to a service's calls. The runtime's own services are exempt,
   * because their callers cannot supply what a program may require, such as a tenant. So are the
   * notices of a watch, which carry no data.
   */
  wraps(service: string, method?: string): boolean {
    return this.#all.length > 0 && !isRuntimeService(service) && method !== changesMethod;
  }

  /** Adds a middleware as the innermost one, until the result is disposed. */
  use(middleware: Middleware): Disposable {
    const own: Middleware = (call, next) => middleware(call, next);
    this.#all = [...this.#all, own];
    const ownedBy = ({ id }: Owner): void => this.gate.addOwner(id);
    return Object.assign({ [Symbol.dispose]: () => this.#remove(own) }, { [setOwner]: ownedBy });
  }

  /**
   * In a restart, a placeholder keeps reads from taking the paths that have no middleware. It
   * refuses a call that passed its gate earlier, and was delayed, as by `authorize`.
   */
  #remove(middleware: Middleware): void {
    const placeholder: Middleware = ({ side, service, method }, next) => {
      const wouldSkip = side === "server" && this.gate.isMissingPlugin && !isInRestart();
      return wouldSkip ? Promise.reject(pluginRestarting(`${service}/${method}`)) : next();
    };
    this.#all = this.#all.map((it) => it === middleware ? placeholder : it);
    this.gate.vacate(() => this.#all = this.#all.filter((it) => it !== placeholder));
  }

  /**
   * Passes a call through the current middleware, and then to `last`.
   * @param unwrapped called if the result is the stream of `last`, which no middleware has wrapped.
   */
  async run(call: MiddlewareCall, last: () => unknown, unwrapped?: () => void): Promise<unknown> {
    const all = this.#all;
    const streaming = call.kind === "stream" || call.kind === "duplex";
    /** The stream returned by the most recently completed step. */
    let given: CancellableIterator<unknown> | undefined;
    let innermost: unknown;
    const pass = (answer: unknown) => {
      if (!streaming || answer === given) return answer;
      return given = new CancellableIterator(
        sourceFromHere(answer as AsyncIterable<unknown>),
        given,
      );
    };
    const step = async (index: number): Promise<unknown> => {
      if (index === all.length) return innermost = pass(await last());
      let passed = false;
      return pass(
        await all[index](call, () => {
          if (passed) {
            const { service, method } = call;
            return Promise.reject(
              new Error(`a middleware called next() twice for ${service}/${method}`),
            );
          }
          passed = true;
          const rest = step(index + 1);
          // A middleware that does not await `next()` has produced its own response.
          rest.catch(() => {});
          return rest;
        }),
      );
    };
    try {
      const result = await step(0);
      if (streaming && result === innermost) unwrapped?.();
      return result;
    } catch (error) {
      void given?.close();
      throw error;
    }
  }
}
